"""Copies the tables and follows their writes, with a subscription in each database."""
import os
import secrets
import time
from collections.abc import Callable
from pathlib import Path

import psycopg2

import import_catalog as catalog
from import_report import REQUEST, Refusal, listed, say, size, stopped
from import_server import OWN, OWN_TABLE, RELATIONS, Session, text
from import_source import Source
from import_target import Target, total_size

PUBLISHED = f"{RELATIONS} where {OWN_TABLE} and c.relpersistence = 'p'"
HAS_KEY = """exists (select from pg_index where indrelid = c.oid and indimmediate and indisvalid
    and case c.relreplident when 'i' then indisreplident else indisprimary end)"""
# After a failover, the source needs this long to notice that the former primary's connection is dead
SENDER_TIMEOUT = 20
PATIENCE = 2 * SENDER_TIMEOUT
PROGRESS_INTERVAL = 5


def obstacles(session: Session, database: str) -> list[str]:
    """Returns a sentence for each kind of table that logical replication cannot follow."""
    keyless = session.column(f"select label from {PUBLISHED} and (c.relreplident = 'n' or c.relreplident <> 'f' "
                             f"and not {HAS_KEY}) order by 1")
    incomparable = []
    for table in session.column(f"select label from {PUBLISHED} and c.relreplident = 'f' and not {HAS_KEY} order by 1"):
        try:
            session.run(f"explain select distinct * from only {table}")
        except (psycopg2.errors.UndefinedFunction, psycopg2.errors.SyntaxError):
            incomparable.append(table)
    triggered = session.column(f"select label from {PUBLISHED} and exists (select from pg_trigger "
                               "where tgrelid = c.oid and tgenabled in ('A', 'R')) order by 1")
    kinds = [
        (keyless, "add a primary key that is not deferrable, or run ALTER TABLE … REPLICA IDENTITY FULL"),
        (incomparable, "a type such as json has no equality, so add a primary key"),
        (triggered, "an ALWAYS or REPLICA trigger would fire again, so run ALTER TABLE … ENABLE TRIGGER"),
    ]
    return [f"writes to {listed(tables)} in the database {database} cannot be followed: {cause}"
            for tables, cause in kinds if tables]


class Follower:
    def __init__(self, source: Source, target: Target) -> None:
        self.source, self.target = source, target
        self.databases: list[str] = target.state["databases"]
        self.errors: int | None = None
        self.failing_since: float | None = None

    def connection(self, database: str) -> str:
        """A pod's name outlasts its address, but resolves only while it is Ready."""
        hosts = dict.fromkeys(filter(None, [REQUEST["SOURCE_HOST"], REQUEST["SOURCE_ADDRESS"]]))
        return text(self.source.dsn(database, host=",".join(hosts), password=self.source.password,
                                    options=f"-c wal_sender_timeout={SENDER_TIMEOUT}s"))

    def subscribe(self) -> None:
        subscribed = self.target.subscriptions()
        for index, database in enumerate(self.databases):
            if database not in subscribed:
                say(f"copying the schema of the database {database}")
                self.add(database, f"{OWN}_{REQUEST['ID']}_{index}")

    def add(self, database: str, slot: str) -> None:
        source = self.source
        source.drop_slots(f"slot_name = '{slot}'")
        source.unwatch(database)
        source[database].run(Path(__file__).with_name("import_watch.sql").read_text())
        if source.main.value("select true from pg_stat_activity where backend_xid is not null "
                             "and xact_start < now() - interval '2s'"):
            say("waiting for the source's running transactions to end")
        # This waits for the transactions that began before the event triggers existed
        source[database].run(f"select pg_create_logical_replication_slot('{slot}', 'pgoutput')")
        if found := obstacles(source[database], database):
            raise Refusal(found[0])
        for table in source[database].column(f"select label from {PUBLISHED}"):
            source[database].run(f"alter publication {OWN} add table only {table}")
        catalog.copy_database(source, self.target, database, ["--schema-only"])
        # With the default of synchronous_commit, the source would discard changes that the next primary may lack
        self.target[database].run(
            f"create schema {OWN}", f"create table {OWN}.marker (id int primary key, token text)",
            f"create subscription {slot} connection {self.connection(database)} publication {OWN} "
            "with (create_slot = false, synchronous_commit = on, run_as_owner = true)")

    def update_connections(self) -> None:
        for database, subscription in self.target.subscriptions().items():
            if self.target.main.value(f"select subconninfo <> {self.connection(database)} from pg_subscription "
                                      f"where subname = '{subscription}'"):
                self.target[database].run(f"alter subscription {subscription} connection {self.connection(database)}")

    def senders(self) -> list[str]:
        """Identifies the connections that consume the source's changes."""
        return self.source.main.column("select concat_ws(' ', slot_name, active_pid) from pg_replication_slots "
                                       f"where slot_name ~ '^{OWN}_' order by 1")

    def check(self) -> None:
        """Fails if the target can no longer become equal to the source."""
        before, now = self.target.state["fingerprints"], catalog.fingerprints(self.source)
        if changed := sorted(key for key in before | now if before.get(key) != now.get(key)):
            raise stopped(f"{listed(changed)} changed during the import")
        for database, slot in self.target.subscriptions().items():
            if self.source.main.value("select wal_status from pg_replication_slots "
                                      f"where slot_name = '{slot}'") in (None, "lost"):
                raise stopped("it has discarded changes that were not copied yet, so that its disk does not fill")
            if change := self.source[database].value(f"table {OWN}.changes limit 1"):
                raise stopped(f"the schema of the database {database} changed during the import ({change})")

    def check_errors(self, patience: float = PATIENCE) -> None:
        errors = self.target.main.value("select sum(apply_error_count + sync_error_count) "
                                        "from pg_stat_subscription_stats")
        is_failing, self.errors = self.errors not in (None, errors), errors
        self.failing_since = (self.failing_since or time.monotonic()) if is_failing else None
        if self.failing_since and time.monotonic() - self.failing_since > patience:
            logs = REQUEST["COMMAND"].replace(f"new postgres {REQUEST['NAME']}", f"logs {os.uname().nodename}")
            raise Refusal(f"replication keeps failing: `{logs} -c postgres` shows why")

    def wait(self, is_done: Callable[[], bool], progress: Callable[[], str]) -> None:
        start = time.monotonic()
        due = start + 1
        while not is_done():
            if time.monotonic() > due:
                self.check()
                self.check_errors()
                say(progress())
                due = time.monotonic() + PROGRESS_INTERVAL
            time.sleep(min(0.005 + (time.monotonic() - start) / 20, 1))

    def count_tables(self, condition: str) -> int:
        query = f"select count(*) from pg_subscription_rel where srrelid <> '{OWN}.marker'::regclass and {condition}"
        return sum(self.target[database].value(query) for database in self.databases)

    def wait_for_copy(self) -> None:
        def is_done() -> bool:
            return not any(self.target[database].value("select true from pg_subscription_rel where srsubstate <> 'r'")
                           for database in self.databases)

        def progress() -> str:
            ready = self.count_tables("srsubstate = 'r'")
            return (f"copied {ready} of {self.count_tables('true')} tables, "
                    f"{size(total_size(self.target))} of about {size(total_size(self.source))}")

        self.wait(is_done, progress)

    def catch_up(self, databases: list[str], limit: float = float("inf")) -> float:
        """Waits until the target has every commit that precedes this call, and returns the seconds that it took."""
        token, start, behind = secrets.token_hex(8), time.monotonic(), list(databases)
        for database in databases:
            self.source[database].run(f"update {OWN}.marker set token = '{token}'")

        def is_done() -> bool:
            while behind and self.target[behind[-1]].value(f"select token from {OWN}.marker") == token:
                behind.pop()
            if behind and time.monotonic() - start > limit:
                raise Refusal(f"its last writes did not arrive within {limit} s: run this command again")
            return not behind

        def progress() -> str:
            lag = self.source.main.value("select max(pg_current_wal_lsn() - confirmed_flush_lsn) "
                                         f"from pg_replication_slots where slot_name ~ '^{OWN}_'")
            return f"catching up with {size(int(lag or 0))} of the source's WAL"

        self.wait(is_done, progress)
        return time.monotonic() - start
