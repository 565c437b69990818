"""Compares the rows of both servers, while the source accepts writes."""
import time
from collections.abc import Callable

from import_report import say, stopped
from import_server import OWN_TABLE, RELATIONS, Server, Session

ATTEMPTS, PROGRESS_INTERVAL = 3, 5
COLUMNS = """(select string_agg(quote_ident(attname), ', ' order by attnum) from pg_attribute
    where attrelid = c.oid and attnum > 0 and not attisdropped and {})"""
IN_KEY = "attnum = any((select indkey from pg_index where indrelid = c.oid and indisprimary)::int2[])"
TABLES = f"""select label, {COLUMNS.format("true")}, {COLUMNS.format(IN_KEY)} from {RELATIONS}
    where {OWN_TABLE} and c.relpersistence = 'p' order by 1"""
OLDEST_TRANSACTION = "select txid_snapshot_xmin(txid_current_snapshot()) % 4294967296"


def checksum(columns: str) -> str:
    return f"('x' || left(md5(row({columns})::text), 15))::bit(60)::bigint"


class Table:
    def __init__(self, label: str, columns: str | None, key: str | None) -> None:
        self.label, self.row, self.key = label, checksum(columns or ""), checksum(key or columns or "")

    def digest(self, session: Session, ignored: list[int]) -> tuple[int, int]:
        keys = ",".join(map(str, ignored))
        condition = f"not exists (select from unnest('{{{keys}}}'::bigint[]) stead_key where stead_key = {self.key})"
        count, total = session.rows(f"select count(*), sum({self.row}) from only {self.label} "
                                    f"where {condition if ignored else 'true'}")[0]
        return count, total

    def touched(self, session: Session, column: str, since: int) -> list[int]:
        return session.column(f"select {self.key} from only {self.label} where age({column}) <= age('{since}'::xid)")

    def live_digests(self, source: Session, target: Session, catch_up: Callable[[], object]) -> list[tuple[int, int]]:
        """The target's snapshot is the later one, so this ignores the rows that have changed between the two."""
        source_since, target_since = source.value(OLDEST_TRANSACTION), target.value(OLDEST_TRANSACTION)
        with source.snapshot():
            catch_up()
            with target.snapshot():
                ignored = self.touched(target, "xmin", target_since) + self.touched(source, "xmax", source_since)
                return [self.digest(source, ignored), self.digest(target, ignored)]


def compare(source: Server, target: Server, database: str, catch_up: Callable[[], object]) -> None:
    tables, due = source[database].rows(TABLES), time.monotonic() + PROGRESS_INTERVAL
    say(f"comparing the tables of the database {database}")
    # `catch_up` uses the shared sessions
    original, copy = source.connect(database), target.connect(database)
    for index, table in enumerate(Table(*row) for row in tables):
        if time.monotonic() > due:
            say(f"compared {index} of {len(tables)} tables of the database {database}")
            due = time.monotonic() + PROGRESS_INTERVAL
        digests = [table.digest(original, []), table.digest(copy, [])]
        for _ in range(ATTEMPTS):
            if digests[0] != digests[1]:
                digests = table.live_digests(original, copy, catch_up)
        if digests[0] != digests[1]:
            raise stopped(f"the rows of {table.label} in the database {database} differ from their copy "
                          f"({digests[0][0]} and {digests[1][0]} rows)")
    for session in original, copy:
        session.connection.close()
