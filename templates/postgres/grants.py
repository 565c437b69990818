"""Grants a user the tables of a database that it does not own, including those that are created later.

Each owner's tables are granted once, so a privilege that the administrator revokes stays revoked. The role
pg_read_all_data would be simpler, but it can also read the hashes of all passwords.
"""
import time
from contextlib import closing
from typing import Any

import psycopg2
from psycopg2.sql import SQL, Identifier, Literal

from cluster import column

# The group with the rights that PUBLIC had before there were further users
OTHERS = "stead_public"
# The group with the rights of PUBLIC that would let a read-only user write
WRITERS = "stead_writers"
PRIVILEGES = {
    "read": {"schema": "usage", "table": "select", "sequence": "select"},
    "write": {"schema": "usage, create", "table": "select, insert, update, delete, truncate, references",
              "sequence": "all"},
}
# These override the settings of the database, which its owner controls
OPTIONS = ("-c search_path=pg_catalog -c role=none -c default_transaction_read_only=off -c synchronous_commit=local "
           "-c lock_timeout=5s -c statement_timeout=0")
OWNER = "select pg_get_userbyid(datdba) from pg_database where datname = current_database()"
SCHEMAS = "select * from pg_namespace where nspname !~ '^pg_' and nspname <> 'information_schema'"
# The kind, the quoted name and the owner of each object, and whether nothing was ever granted on it
OBJECTS = f"""
    with schemas as ({SCHEMAS})
    select 'schema', quote_ident(nspname),
      pg_get_userbyid(case nspowner when 'pg_database_owner'::regrole then datdba else nspowner end), nspacl is null
    from schemas, pg_database where datname = current_database()
    union all
    select case relkind when 'S' then 'sequence' else 'table' end, format('%I.%I', nspname, relname),
      pg_get_userbyid(relowner), relacl is null
    from pg_class join schemas on schemas.oid = relnamespace
    where relkind in ('r', 'p', 'v', 'm', 'f', 'S') and not exists (
      select from pg_depend where classid = 'pg_class'::regclass and objid = pg_class.oid and deptype = 'e')"""
WRITING_FUNCTIONS = """
    select oid::regprocedure::text from pg_proc
    where (prosecdef or pronamespace = 'pg_catalog'::regnamespace
      and proname in ('lo_creat', 'lo_create', 'lo_from_bytea'))
      and has_function_privilege('public', oid, 'execute')"""
# Each grant holds a lock until its commit. The next renewal continues after this many seconds
LARGE_OBJECT_BATCH, LARGE_OBJECT_TIMEOUT = 500, 5
UNREADABLE_LARGE_OBJECTS = f"""
    select oid from pg_largeobject_metadata
    where oid > %s and not coalesce(lomacl @> makeaclitem(quote_ident(%s)::regrole, lomowner, 'select', false), false)
    order by oid limit {LARGE_OBJECT_BATCH}"""


def run(cursor: Any, statement: str, *names: str, **texts: str | None) -> None:
    """Quotes the names and texts into the statement. Several statements are one transaction."""
    literals = {key: Literal(text) for key, text in texts.items()}
    cursor.execute(SQL(statement).format(*map(Identifier, names), **literals))


def apply(database: str, user: str, access: str, writers: list[str]) -> None:
    """`writers` are the roles that may create tables without owning any yet."""
    with closing(psycopg2.connect(user="postgres", dbname=database, connect_timeout=5, options=OPTIONS)) as server:
        with server:  # One transaction
            cursor = server.cursor()
            grant_objects(cursor, user, PRIVILEGES[access], writers)
            if access == "write":
                owner = column(cursor, OWNER)[0]
                for kind in "tables", "sequences":
                    run(cursor, f"alter default privileges for role {{}} grant all on {kind} to {{}}", user, owner)
            # Before PostgreSQL 15, and so in an imported database, every role could create tables
            for schema in column(cursor, f"select nspname from ({SCHEMAS}) schemas "
                                         "where has_schema_privilege('public', oid, 'create')"):
                run(cursor, "revoke create on schema {0} from public; grant create on schema {0} to {1}",
                    schema, OTHERS)
        if access == "read":
            server.autocommit = True
            withhold_functions(cursor)
            grant_large_objects(cursor, user)


def withhold_functions(cursor: Any) -> None:
    """Moves the functions that write regardless of the caller's privileges from PUBLIC to WRITERS."""
    for function in column(cursor, WRITING_FUNCTIONS):
        cursor.execute(f"revoke execute on routine {function} from public; "
                       f"grant execute on routine {function} to {WRITERS}")


def grant_large_objects(cursor: Any, user: str) -> None:
    """Default privileges do not cover these."""
    deadline, found = time.monotonic() + LARGE_OBJECT_TIMEOUT, [0]
    while time.monotonic() < deadline and (found := column(cursor, UNREADABLE_LARGE_OBJECTS, found[-1], user)):
        run(cursor, f"grant select on large object {', '.join(map(str, found))} to {{}}", user)


def grant_objects(cursor: Any, user: str, privileges: dict[str, str], writers: list[str]) -> None:
    known = {user, *column(cursor, "select pg_get_userbyid(defaclrole) from pg_default_acl, aclexplode(defaclacl) "
                                   "where pg_get_userbyid(grantee) = %s", user)}
    creators = column(cursor, OWNER)
    cursor.execute(OBJECTS)
    objects = list(cursor)
    new_owners = {"postgres", *creators, *writers, *(owner for _, _, owner, _ in objects)} - known
    for owner in sorted(new_owners):
        for kind, granted in privileges.items():
            run(cursor, f"alter default privileges for role {{}} grant {granted} on {kind}s to {{}}", owner, user)
    for kind, name, owner, is_untouched in objects:
        if owner in new_owners or (is_untouched and owner != user):
            cursor.execute(SQL(f"grant {privileges[kind]} on {kind} {name} to ") + Identifier(user))
