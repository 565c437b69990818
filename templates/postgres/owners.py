"""Reverts the password of a database's owner, which PostgreSQL lets each writer change that acts as that owner."""
from typing import Any

from accounts import IS_ACCOUNT
from cluster import column, log
from grants import run

HASHES = f"""select rolname, rolpassword from pg_authid where oid in (select datdba from pg_database) and oid in (
    select roleid from pg_auth_members join pg_roles on pg_roles.oid = member where rolcanlogin and {IS_ACCOUNT})"""


class Owners:
    def __init__(self) -> None:
        self.hashes: dict[str, str | None] = {}

    def record(self, cursor: Any) -> None:
        """Runs after the Secret has been applied."""
        cursor.execute(HASHES)
        self.hashes = dict(iter(cursor))

    def revert(self, cursor: Any) -> None:
        """Also ends the owner's sessions, because any of them may have used the other password."""
        for owner, recorded in self.hashes.items():
            if column(cursor, "select rolpassword from pg_authid where rolname = %s", owner) not in ([], [recorded]):
                run(cursor, "alter role {} password {hash}", owner, hash=recorded)
                cursor.execute("select pg_terminate_backend(pid) from pg_stat_activity where usename = %s", [owner])
                log(f"reverted a change of the password of {owner}, and ended its sessions: change it in the Secret")
