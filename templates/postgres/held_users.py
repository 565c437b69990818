"""Rejects the further users from the start of a server until it has applied the Secret.

Restored data has the users and the passwords of an earlier time.
"""
import re
from pathlib import Path
from typing import Any

from accounts import IS_ACCOUNT
from cluster import column

RULES = Path("/tmp/held-users.conf")  # pg_hba.conf starts with these
NAME = re.compile(r"(?!(postgres|replicator|rewinder)$)[-_a-z0-9]+")


def users(secret: Path) -> dict[str, bool]:
    """Returns whether each user of the Secret has a password, and so has not been removed."""
    files = {file.stem.removeprefix("user."): file for file in secret.glob("user.*.password")}
    return {user: bool(file.read_text().rstrip("\n")) for user, file in files.items() if NAME.fullmatch(user)}


def hold(secret: Path) -> None:
    """The pooler connects through the socket."""
    rules = (f'local all "{user}" reject\nhost all "{user}" all reject\n' for user in sorted(users(secret)))
    RULES.write_text("".join(rules))


def release(cursor: Any, secret: Path) -> None:
    """Does nothing while a removed user can log in, as on a replica that has not received the primary's change."""
    if not (RULES.exists() and RULES.stat().st_size):
        return
    removed = [user for user, has_password in users(secret).items() if not has_password]
    if not column(cursor, f"select 1 from pg_roles where rolname = any(%s) and rolcanlogin and {IS_ACCOUNT}", removed):
        RULES.write_text("")
        cursor.execute("select pg_reload_conf()")
