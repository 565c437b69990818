"""Selects the pgBackRest stanza for a primary.

A stanza holds one history of the database, without gaps or branches. A failover continues it. A major upgrade, lost
WAL, or restored volumes, which reuse timeline numbers, start a new one. Earlier stanzas remain recoverable.
"""
import hashlib
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from archive import URL, WRITE_PORT, Backup, Failure, Stanza, backups, log, pgbackrest, remote, stanzas, wal_directory

Listing = tuple[list[str], dict[str, str]]
REMOTE = remote(WRITE_PORT)


def position(segment: str) -> tuple[int, int]:
    """Returns the timeline and the number of a 16Mi WAL segment."""
    return int(segment[:8], 16), int(segment[8:16], 16) * 256 + int(segment[16:24], 16)


def forks(history: str) -> dict[int, int]:
    """Returns the LSN at which each timeline of a history file ends."""
    rows = [line.replace("/", " ").split() for line in history.splitlines() if line.strip()]
    return {int(row[0]): int(row[1], 16) << 32 | int(row[2], 16) for row in rows}


def segments(first: str, ends: dict[int, int]) -> Iterator[str]:
    """Yields the names of the segments of one history. `ends` has the first number that each timeline lacks."""
    for number in range(position(first)[1], ends[max(ends)]):
        timeline = min(timeline for timeline, end in ends.items() if number < end)
        yield f"{timeline:08X}{number // 256:08X}{number % 256:08X}"


def listing(stanza: Stanza, options: list[str]) -> Listing:
    """Returns the names of a stanza's files, and the checksum of each segment."""
    files = [Path(path).name for path in pgbackrest("repo-ls", "--recurse", wal_directory(stanza), *options).split()]
    return files, {name[:24]: name[25:65] for name in files if name[24:25] == "-" and name.endswith(".zst")}


def gaps(stanza: Stanza, archived: Listing, backup: Backup, options: list[str]) -> list[str]:
    """Returns the files that are missing between a base backup and the newest WAL. `archived` is the listing."""
    files, checksums = archived
    timeline, last = max(map(position, [backup.first_segment, *checksums]))
    ends = {timeline: last + 1}
    if timeline > position(backup.first_segment)[0]:
        if (name := f"{timeline:08X}.history") not in files:
            return [name]
        history = pgbackrest("repo-get", f"{wal_directory(stanza)}/{name}", *options)
        ends |= {parent: lsn >> 24 for parent, lsn in forks(history).items()}
    return [name for name in segments(backup.first_segment, ends) if name not in checksums]


def queue(data: str) -> list[Path]:
    """Returns the status files of the WAL that PostgreSQL has yet to archive."""
    return sorted(Path(data, "pg_wal/archive_status").glob("*.ready"))


class History:
    def __init__(self, cursor: Any) -> None:
        self.cursor = cursor
        cursor.execute("select system_identifier, current_setting('data_directory') from pg_control_system()")
        self.system, self.data = cursor.fetchone()
        self.wal = Path(self.data, "pg_wal")
        self.timeline = self.current()[0]
        self.file = self.wal / f"{self.timeline:08X}.history"
        self.forks = forks(self.file.read_text()) if self.file.exists() else {}

    def current(self) -> tuple[int, int]:
        self.cursor.execute("select pg_walfile_name(pg_current_wal_flush_lsn() + 1)")
        return position(self.cursor.fetchone()[0])

    def ends(self) -> dict[int, int]:
        """Returns the first incomplete segment of each timeline."""
        return dict([*((timeline, lsn >> 24) for timeline, lsn in self.forks.items()), self.current()])

    def options(self, name: str) -> list[str]:
        return [*REMOTE, f"--stanza={name}", f"--pg1-path={self.data}"]

    def diverges(self, directory: str, files: list[str], checksums: dict[str, str], queued: set[str]) -> bool:
        """Returns whether the archive has WAL that is not in this server's past."""
        ends = self.ends()
        if any(number >= ends.get(timeline, 0) for timeline, number in map(position, checksums)):
            return True
        if newest := max((name for name in files if name.endswith(".history")), default=None):
            timeline = int(newest[:8], 16)
            archived = forks(pgbackrest("repo-get", f"{directory}/{newest}", *REMOTE))
            if timeline not in ends or archived != {key: lsn for key, lsn in self.forks.items() if key < timeline}:
                return True
        return any(hashlib.sha1((self.wal / name).read_bytes()).hexdigest() != checksums[name]
                   for name in queued & checksums.keys())

    def resume(self, stanza: Stanza) -> str | None:
        """Continues a stanza, or returns the reason why this server cannot."""
        if [db["system-id"] for db in stanza["db"]] != [self.system % 2**64]:
            return "the system identifier has changed"
        ends, queued = self.ends(), {status.stem for status in queue(self.data)}
        files, checksums = listing(stanza, REMOTE)
        if self.diverges(wal_directory(stanza), files, checksums, queued):
            return "the database has returned to an earlier state"
        # PostgreSQL does not archive the segments that a former primary left unarchived
        for backup in backups(stanza)[-1:]:
            for name in segments(backup.first_segment, ends):
                if name not in checksums and name not in queued:
                    if not (self.wal / name).exists():
                        return f"the WAL segment {name} was never archived"
                    pgbackrest("archive-push", self.wal / name, *self.options(stanza["name"]))
        return None

    def check_owner(self, stanza: Stanza) -> None:
        """A bucket outlives its database. A new database with the same name would hide its backups, and expire them."""
        if others := {str(db["system-id"]) for db in stanza["db"]} - {str(self.system % 2**64)}:
            from cluster import Record  # Only mounted for a bucket
            if others - set(Record("config").get("system-ids", "").split()):
                raise Failure(f"{URL} is the archive of another database: choose another archive-url")

    def select_stanza(self) -> str:
        found = stanzas(*REMOTE)
        name = max(found, default="0")
        if URL and found:
            self.check_owner(found[name])
        if reason := self.resume(found[name]) if found else "the archive is empty":
            name = f"{int(name.split('-')[0]) + 1:06}-{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}"
            pgbackrest("stanza-create", *self.options(name))
            log(f"created the stanza {name}, because {reason}")
        if self.forks:
            pgbackrest("archive-push", self.file, *self.options(name))
        return name
