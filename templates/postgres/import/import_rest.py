"""Copies what logical replication leaves out."""
import time

import psycopg2

from import_report import say
from import_server import OWN_TABLE, RELATIONS, Server, Session, text, transfer

BATCH = 200
# Unlogged tables, and the rows that users have added to the tables of extensions
UNPUBLISHED = f"""select label, '' from {RELATIONS} where {OWN_TABLE} and c.relpersistence = 'u'
    union all select label, condition from {RELATIONS}, pg_extension, unnest(extconfig, extcondition) t(id, condition)
    where c.oid = id and c.relkind = 'r'"""
# Each view follows those that it reads, also through plain views
MATERIALISED = f"""with recursive depths(id, depth) as (
    select oid, 0 from pg_class where relkind = 'm'
    union select ev_class, depth + 1 from depths join pg_depend on refobjid = id and refclassid = 'pg_class'::regclass
        and classid = 'pg_rewrite'::regclass join pg_rewrite r on r.oid = objid and ev_class <> id where depth < 100)
    select label from {RELATIONS}, depths where id = c.oid and c.relkind = 'm' and c.relispopulated
    group by label order by max(depth), label"""


def copy_sequences(source: Session, target: Session) -> None:
    sequences = source.column(f"select label from {RELATIONS} where c.relkind = 'S'")
    for start in range(0, len(sequences), BATCH):
        values = source.rows(" union all ".join(f"select {text(label)}, last_value, is_called from {label}"
                                                for label in sequences[start:start + BATCH]))
        target.run(*(f"select setval(to_regclass({text(label)}), {value}, {is_called})"
                     for label, value, is_called in values))


def copy_unpublished(source: Server, target: Server, database: str) -> None:
    """Replaces the large objects and the unpublished tables, which an interrupted attempt may have copied."""
    tables = source[database].rows(UNPUBLISHED)
    target[database].run(*(f"delete from only {label} {condition}" for label, condition in tables))
    # Each holds a lock until the commit
    while target[database].column(f"select lo_unlink(oid) from pg_largeobject_metadata limit {BATCH}"):
        pass
    if tables or source[database].value("select true from pg_largeobject_metadata limit 1"):
        say(f"copying the large objects and unlogged tables of the database {database}")
        selection = [f"--table={label}" for label, _ in tables] or ["--exclude-schema=*"]
        transfer(source, target, (database, database), ["--data-only", "--large-objects", *selection])


def refresh_views(source: Server, target: Server, databases: list[str], has_clients: bool = False) -> float:
    """Refreshes the materialised views that have data in the source, and returns the seconds that it took."""
    start = time.monotonic()
    for database in databases:
        for view in source[database].column(MATERIALISED):
            say(f"refreshing the materialised view {view} in the database {database}")
            session = target[database]
            # The session's own settings would change the results
            session.run("reset timezone; reset datestyle; reset intervalstyle; reset lc_monetary; reset search_path; "
                        "reset bytea_output; reset extra_float_digits")
            try:
                session.run(f"refresh materialized view {'concurrently' if has_clients else ''} {view}")
            except psycopg2.errors.ObjectNotInPrerequisiteState:  # CONCURRENTLY needs a unique index
                session.run(f"refresh materialized view {view}")
            except psycopg2.errors.UndefinedTable:
                if not has_clients:  # A client may have dropped it
                    raise
            finally:
                target.disconnect(database)
    return time.monotonic() - start
