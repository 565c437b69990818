"""Applies the Secret to the primary."""
from pathlib import Path
from typing import Any

from psycopg2.extensions import encrypt_password
from psycopg2.sql import SQL, Identifier, Literal

from cluster import column

MARK = "login from the credentials Secret"


def read(directory: Path) -> dict[str, str]:
    secret = {file.name: file.read_text().rstrip("\n") for file in directory.iterdir()
              if file.name.endswith(("username", "password", "database"))}
    for key in ("username", "password", "database", "admin-password"):
        if not secret.get(key):
            raise ValueError(f"its key {key} is empty")
    roles = ("replicator", "rewinder", "public", "none")
    for key, reserved in (("username", roles), ("database", ("template0", "template1"))):
        if secret[key] in ("postgres", *reserved) or secret[key].startswith("pg_") or len(secret[key].encode()) > 63:
            raise ValueError(f"its {key} is reserved or longer than 63 bytes")
    return secret


def apply(cursor: Any, secret: dict[str, str]) -> None:
    def run(statement: str, *names: str, **texts: str) -> None:
        literals = {key: Literal(text) for key, text in texts.items()}
        cursor.execute(SQL(statement).format(*map(Identifier, names), **literals))

    user, database = secret["username"], secret["database"]
    if not column(cursor, "select 1 from pg_roles where rolname = %s", user):
        run("create role {}", user)
    owners = column(cursor, "select pg_get_userbyid(datdba) from pg_database where datname = %s", database)
    if not owners:
        run("create database {} owner {}", database, user)
    logins = column(cursor, "select rolname from pg_roles where shobj_description(oid, 'pg_authid') = %s", MARK)

    run("begin")
    # A role has one password, so two passwords need two roles. Both act as the owner of the database
    if owners and owners[0] != user and owners[0] in logins:
        run("grant {0} to {1}; alter role {1} in database {2} set role {0}", owners[0], user, database)
    for role in column(cursor, "select usename from pg_user where usename in ('replicator', 'rewinder') and not "
                               "pg_has_role(usesysid, 'pg_use_reserved_connections', 'usage')"):
        run("grant pg_use_reserved_connections to {}", role)
    run("comment on role {} is {mark}", user, mark=MARK)
    for role, password in ((user, secret["password"]), ("postgres", secret["admin-password"])):
        run("alter role {} login password {hash}", role, hash=encrypt_password(password, role, cursor, "scram-sha-256"))
    for role in set(logins) - {user, secret.get("previous-username")}:
        run("alter role {} password null", role)
    run("commit")
