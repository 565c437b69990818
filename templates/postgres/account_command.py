"""Runs one step of `stead new --user` and its related flags, through the Service for writes."""
import os
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any, NoReturn

import psycopg2

import accounts
from accounts import IS_ACCOUNT, Account
from cluster import NAME, column
from grants import run

SECRET = Path("/credentials")


def stop(code: int, message: str) -> NoReturn:
    print(message)
    sys.exit(code)


def connect(user: str, password: str, database: str) -> Any:
    server = psycopg2.connect(host=NAME, user=user, password=password, dbname=database, connect_timeout=5,
                              sslmode="verify-full", sslrootcert="/tls/ca.crt")
    server.autocommit = True
    return server


def check_user(cursor: Any, user: str, access: str, database: str) -> None:
    if reason := accounts.obstacle(cursor, Account(user, access, database)):
        stop(os.EX_CONFIG, reason)


def await_user(cursor: Any, user: str, access: str, database: str) -> None:
    check_user(cursor, user, access, database)
    passwords = [account.password for account in accounts.read(SECRET) if account.user == user]
    if not (passwords and can_log_in(cursor, user)):
        stop(os.EX_TEMPFAIL, f"Waiting for the primary to add the user {user}; its log reports any error...")
    connect(user, passwords[0], database).close()


def await_removal(cursor: Any, user: str) -> None:
    if can_log_in(cursor, user):
        stop(os.EX_TEMPFAIL, f"Waiting for the primary to remove the user {user}...")
    accounts.end_sessions(cursor)


def can_log_in(cursor: Any, user: str) -> bool:
    return bool(column(cursor, f"select 1 from pg_roles where rolname = %s and rolcanlogin and {IS_ACCOUNT}", user))


def check_drop(cursor: Any, database: str) -> None:
    check_unprotected(database)
    if not accounts.owner_of(cursor, database):
        stop(os.EX_CONFIG, f"{NAME} has no database {database}: check the name")


def check_unprotected(database: str) -> None:
    if database == "postgres":
        stop(os.EX_CONFIG, "the servers need the database postgres: drop its tables instead")


def drop(cursor: Any, database: str) -> None:
    check_unprotected(database)
    try:
        run(cursor, "drop database if exists {} with (force)", database)
    except psycopg2.Error as failure:
        # Without a code, or with one of an operator's intervention, the connection was lost
        if not failure.pgcode or failure.pgcode.startswith("57"):
            raise
        stop(os.EX_CONFIG, f"cannot delete the database {database}: {failure.diag.message_primary}; "
                           "remove the cause, and run this command again")


STEPS: dict[str, Callable[..., None]] = {
    "check-user": check_user, "await-user": await_user, "await-removal": await_removal, "check-drop": check_drop,
    "drop": drop,
}


def main() -> None:
    password = (SECRET / "admin-password").read_text().rstrip("\n")
    try:
        with closing(connect("postgres", password, "postgres")) as server:
            STEPS[sys.argv[1]](server.cursor(), *sys.argv[2:])
    except psycopg2.Error as failure:
        stop(os.EX_TEMPFAIL, "Waiting for the primary: " + str(failure).partition("\n")[0])


if __name__ == "__main__":
    main()
