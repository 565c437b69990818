"""Applies the further users of the Secret, each with access to one database. A role's comment records that access."""
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import psycopg2
from psycopg2.extensions import encrypt_password

import credentials
import grants
from cluster import column, log
from grants import OTHERS, WRITERS, run

MARK = "login from stead new: "
COMMENT = "coalesce(shobj_description(pg_roles.oid, 'pg_authid'), '')"
IS_ACCOUNT = f"starts_with({COMMENT}, '{MARK}')"
# In seconds. The grants are renewed because tables can get a new owner
RETRY_DELAY, GRANT_INTERVAL = 5, 60
REFUSAL = Path("/tmp/refused-user")  # The probe adds this text to its report on writes


@dataclass(frozen=True)
class Account:
    user: str
    access: str
    database: str
    password: str = field(default="", repr=False)

    @property
    def mark(self) -> str:
        return f"{MARK}{self.access} {self.database}"


def read(directory: Path) -> list[Account]:
    """Returns the users that have not been removed. The first one of each database is the one to own it."""
    found = []
    for file in directory.glob("user.*.access"):
        access, _, database = file.read_text().rstrip("\n").partition(" ")
        key = file.with_suffix(".password")
        if password := key.exists() and key.read_text().rstrip("\n"):
            found.append(Account(file.stem.removeprefix("user."), access, database, password))
    return sorted(found, key=lambda one: (one.access != "write", one.user != one.database, one.user))


def owner_of(cursor: Any, database: str) -> str | None:
    owners = column(cursor, "select pg_get_userbyid(datdba) from pg_database where datname = %s", database)
    return owners[0] if owners else None


def comment_of(cursor: Any, role: str) -> str | None:
    """Returns None only if the role does not exist."""
    comments = column(cursor, f"select {COMMENT} from pg_roles where rolname = %s", role)
    return comments[0] if comments else None


def obstacle(cursor: Any, account: Account) -> str | None:
    """Returns the reason why a user cannot be added."""
    user, comment = account.user, comment_of(cursor, account.user)
    if account.access not in ("read", "write"):
        return f"the key user.{user}.access of the Secret must start with read or write"
    if comment is not None and not comment.startswith(MARK):
        return f"the role {user} exists already, and keeps its password and rights: choose another name with --user"
    if comment not in (None, account.mark):
        access = str(comment).removeprefix(MARK).replace(" ", " access to ", 1)
        return f"the user {user} was created with {access}, which cannot change: choose another name with --user"
    if account.access == "read" and not owner_of(cursor, account.database):
        return f"the database {account.database} does not exist: check the name, or first add it with only --database"
    return None


def isolate(cursor: Any) -> None:
    """Moves the right to connect from PUBLIC to a group of all logins but the further users."""
    if comment_of(cursor, OTHERS) is None:
        run(cursor, "create role {}", OTHERS)
    for role in column(cursor, f"select rolname from pg_roles where rolcanlogin and not rolsuper and not {IS_ACCOUNT} "
                               "and not pg_has_role(oid, %s, 'usage')", OTHERS):
        run(cursor, "grant {} to {} with inherit true", OTHERS, role)
    cursor.execute(f"select datname, {IS_ACCOUNT} from pg_database join pg_roles on pg_roles.oid = datdba "
                   "where datname <> 'template0' and has_database_privilege('public', pg_database.oid, 'connect')")
    for database, is_of_account in list(cursor):
        handover = "" if is_of_account else "; grant connect on database {0} to {1}"
        run(cursor, "revoke connect on database {0} from public" + handover, database, OTHERS)


def update_writers(cursor: Any) -> None:
    """Keeps all roles in the group WRITERS, except for the read-only users and the roles that they are members of."""
    if comment_of(cursor, WRITERS) is None:
        run(cursor, "create role {}", WRITERS)
    cursor.execute(f"""
        with readers as (select oid from pg_roles where not rolsuper and starts_with({COMMENT}, '{MARK}read ')),
        roles as (
          select rolname, not exists (select from readers where pg_has_role(readers.oid, r.oid, 'member')) as belongs,
            exists (select from pg_auth_members where member = r.oid and roleid = '{WRITERS}'::regrole) as is_member
          from pg_roles r where not rolsuper and rolname !~ '^pg_' and rolname not in ('{WRITERS}', '{OTHERS}'))
        select rolname, belongs from roles where belongs <> is_member""")
    for role, belongs in list(cursor):
        run(cursor, "grant {} to {} with inherit true, set false" if belongs else "revoke {} from {}", WRITERS, role)


def can_act_as(cursor: Any, owner: str) -> bool:
    """Returns whether a role comes from the Secret, and has no power beyond one database."""
    return bool(column(
        cursor, f"select 1 from pg_roles where rolname = %s and ({IS_ACCOUNT} or {COMMENT} = %s) "
        "and not (rolsuper or rolcreaterole or rolreplication) "
        "and (select count(*) from pg_database where datdba = pg_roles.oid) = 1 "
        "and not exists (select from pg_auth_members where member = pg_roles.oid and roleid::regrole::text not in %s)",
        owner, credentials.MARK, (OTHERS, WRITERS)))


def add(cursor: Any, account: Account) -> None:
    """The login comes last, so a user that can log in has all its rights."""
    if reason := obstacle(cursor, account):
        raise ValueError(reason)
    user, database = account.user, account.database
    if comment_of(cursor, user) is None:
        run(cursor, "create role {0}; comment on role {0} is {mark}", user, mark=account.mark)
    if not (owner := owner_of(cursor, database)):
        run(cursor, "create database {} owner {}", database, owner := user)
    isolate(cursor)
    if account.access == "read" or comment_of(cursor, WRITERS) is not None:
        update_writers(cursor)
    run(cursor, "grant connect on database {} to {}", database, user)
    if account.access == "read":
        run(cursor, "alter role {} set default_transaction_read_only = on", user)
    elif owner != user and can_act_as(cursor, owner):
        # Its tables then belong to the owner. Inheriting would also let it connect to the owner's other databases
        run(cursor, "grant {0} to {1} with inherit false; alter role {1} in database {2} set role {0}",
            owner, user, database)
    elif owner != user:
        # No privilege covers later large objects, or permits deleting one
        run(cursor, "alter role {} in database {} set lo_compat_privileges = on", user, database)
    renew_grants(cursor, account)
    password = encrypt_password(account.password, user, cursor, "scram-sha-256")
    run(cursor, "alter role {} login password {hash}", user, hash=password)


def renew_grants(cursor: Any, account: Account) -> None:
    acts_as_owner = column(cursor, "select pg_has_role(%s, datdba, 'member') from pg_database where datname = %s",
                           account.user, account.database)
    if acts_as_owner == [False]:
        writers = column(cursor, f"select rolname from pg_roles where {COMMENT} = %s",
                         f"{MARK}write {account.database}")
        grants.apply(account.database, account.user, account.access, writers)


def lock_removed(cursor: Any, accounts: list[Account]) -> None:
    """This includes the users that only the data has, as in a restored copy."""
    logins = column(cursor, f"select rolname from pg_roles where rolcanlogin and {IS_ACCOUNT}")
    for user in sorted(set(logins) - {account.user for account in accounts}):
        run(cursor, "alter role {} nologin password null", user)
        log(f"removed the user {user}")


def end_sessions(cursor: Any) -> None:
    cursor.execute("select pg_terminate_backend(pid) from pg_stat_activity join pg_roles on pg_roles.oid = usesysid "
                   f"where not rolcanlogin and {IS_ACCOUNT}")


def refusal() -> str:
    return REFUSAL.read_text() if REFUSAL.exists() else ""


class Reconciler:
    """A user that cannot be applied is retried, and delays neither the other users nor the server."""

    def __init__(self) -> None:
        self.secret: Path | None = None
        self.accounts: list[Account] = []
        self.pending: list[Account] = []
        self.reported: dict[str, str] = {}
        self.has_writers = False
        self.next_retry: float = 0
        self.next_grants: float = 0

    def lead(self, cursor: Any, secret: Path) -> bool:
        """Returns whether it has applied a user."""
        if secret != self.secret:
            accounts = read(secret)
            # An update of the volume deletes the directory, and its users would count as removed
            if (secret.parent / "..data").resolve() != secret:
                return False
            lock_removed(cursor, accounts)
            self.secret, self.accounts, self.pending, self.next_retry = secret, accounts, accounts, 0
            self.reported = {}
            # The group outlasts the last read-only user
            self.has_writers = any(one.access == "read" for one in accounts) or comment_of(cursor, WRITERS) is not None
        if any(secret.glob("user.*")):
            end_sessions(cursor)
        count = len(self.pending)
        if self.pending and time.monotonic() >= self.next_retry:
            self.pending = [one for one in self.pending if not self.attempt(one.user, partial(add, cursor, one))]
            self.next_retry = time.monotonic() + RETRY_DELAY
        self.report_refusal()
        applied = [account for account in self.accounts if account not in self.pending]
        if applied:
            self.attempt("the isolation of the databases", partial(isolate, cursor))
        if self.has_writers:
            self.attempt(f"the group {WRITERS}", partial(update_writers, cursor))
        if time.monotonic() >= self.next_grants:
            self.next_grants = time.monotonic() + GRANT_INTERVAL
            for account in applied:
                self.attempt(account.user, partial(renew_grants, cursor, account))
        return len(self.pending) < count

    def report_refusal(self) -> None:
        user = self.pending[0].user if self.pending else None
        text = f"cannot apply the user {user}: {self.reported[user]}" if user else ""
        if text != refusal():
            REFUSAL.with_suffix(".new").write_text(text)
            REFUSAL.with_suffix(".new").rename(REFUSAL)

    def follow(self, cursor: Any, secret: Path) -> None:
        self.secret = None
        if any(secret.glob("user.*")):
            end_sessions(cursor)

    def attempt(self, subject: str, action: Callable[[], None]) -> bool:
        try:
            action()
        except (ValueError, psycopg2.Error) as failure:
            # Further lines can quote the statement, with the hash of a password
            reason = str(failure).partition("\n")[0]
            if self.reported.get(subject) != reason:
                log(f"cannot apply {subject}: {reason}")
            self.reported[subject] = reason
            return False
        return True
