"""The server that is imported. The comment of its role stead_import has the state of the import."""
import secrets
import subprocess
import time
from contextlib import suppress
from urllib.parse import parse_qsl

import psycopg2
from psycopg2.extensions import encrypt_password

from import_report import REQUEST, Refusal, Retry, stopped
from import_server import OWN, Json, Server, name, text, write_note

LOCK = 0x7374656164  # "stead"
KEEP_SIZE = "max_slot_wal_keep_size"
SYNC_WORKERS = 2


def given_user() -> str:
    return REQUEST["SOURCE_USER"] or REQUEST["ENV_POSTGRES_USER"] or "postgres"


class Source(Server):
    commit = "local"

    def __init__(self, users: list[str]) -> None:
        """Logs in as the first user that the server accepts."""
        login = {"keepalives_idle": "10", "tcp_user_timeout": "30000", **dict(parse_qsl(REQUEST["SOURCE_QUERY"]))}
        password = login.pop("password", "") or REQUEST["SOURCE_PASSWORD"] or REQUEST["ENV_POSTGRES_PASSWORD"]
        host, port = REQUEST["SOURCE_ADDRESS"] or REQUEST["SOURCE_HOST"], REQUEST["SOURCE_PORT"]
        login |= {"host": host, "port": port, "dbname": REQUEST["SOURCE_DATABASE"] or "postgres"}
        is_up = ["pg_isready", "--quiet", "--timeout=10", f"--host={host}", f"--port={port}"]
        if not host or subprocess.run(is_up).returncode:
            raise Retry(f"{REQUEST['SOURCE']} does not accept connections: it must run, and its NetworkPolicy must "
                        f"admit the pods of {REQUEST['NAME']}")
        for user in users:
            try:
                super().__init__(login | {"user": user}, password)
                break
            except psycopg2.errors.InsufficientPrivilege:
                raise Refusal(f"{user} cannot read all roles and databases: use a superuser in the URL") from None
            except psycopg2.OperationalError as error:
                failure = str(error).strip().splitlines()[0]
        else:
            if subprocess.run(is_up).returncode:
                raise Retry(failure)
            raise Refusal(f"{failure}: give a superuser's current password in $STEAD_IMPORT_PASSWORD or in a URL")
        self.state: Json = self.note(OWN) or {}

    def lock(self) -> None:
        if not self.main.value(f"select pg_try_advisory_lock({LOCK})"):
            raise Retry("another command is working on this import")
        self.state = self.note(OWN) or {}

    def unlock(self) -> None:
        self.main.run(f"select pg_advisory_unlock({LOCK})")

    def is_claimed(self) -> bool:
        return self.state.get("id") == REQUEST["ID"]

    def save(self, *statements: str, **changes: object) -> None:
        self.main.run(*statements, write_note(OWN, self.state | changes))
        self.state |= changes

    def rival(self) -> str | None:
        """Returns why another import prevents this one. An abandoned one does not."""
        if self.is_claimed() or self.note(OWN) is None:
            return None
        if "target" not in self.state:
            return f"it has a role {OWN}, whose name the import needs: rename that role"
        if self.state.get("opened"):
            return f"it has been imported into {self.state['target']}, which has the current data"
        if self.state.get("block") or self.main.value(f"select bool_or(active) from ({self.slots()}) slots"):
            return f"{self.state['target']} is importing it: finish or cancel that import"
        return None

    def claim(self, target_id: int) -> None:
        """Creates the login that still works when all others are blocked."""
        if rival := self.rival():
            raise stopped(rival)
        if self.is_claimed():
            return
        if self.state:
            self.release()
        verifier = self.password and encrypt_password(self.password, OWN, self.main.connection, "scram-sha-256")
        create = [] if self.state else [f"create role {OWN}"]
        self.state = {"id": REQUEST["ID"], "target": f"{REQUEST['NAMESPACE']}/{REQUEST['NAME']}", "system": target_id}
        self.save(*create, f"alter role {OWN} superuser login password {text(verifier or None)}")

    def slots(self) -> str:
        return ("select slot_name, active, active_pid from pg_replication_slots "
                f"where slot_name ~ '^{OWN}_|^pg_[0-9]+_sync_[0-9]+_{self.state['system'] % 2**64}$'")

    def disk(self) -> tuple[int, str]:
        """Returns the free bytes and the mount point of the file system with the WAL."""
        self.main.run(f"create temporary table {OWN} (line text)", f"copy {OWN} from program 'df -Pk pg_wal/.'")
        fields = self.main.column(f"table {OWN}")[-1].split(maxsplit=5)
        self.main.run(f"drop table {OWN}")
        return int(fields[3]) * 1024, fields[5]

    def missing_settings(self) -> dict[str, str]:
        """Returns the settings that logical replication needs, and that only a restart applies."""
        missing = {} if self.main.value("show wal_level") == "logical" else {"wal_level": "logical"}
        others = self.main.value(f"select count(*) from pg_replication_slots where slot_name !~ '^{OWN}_|_sync_'")
        needed = others + len(self.databases()) + SYNC_WORKERS
        for key in "max_replication_slots", "max_wal_senders":
            if int(self.main.value(f"show {key}")) < needed:
                missing[key] = str(needed)
        return missing

    def can_restart(self) -> bool:
        """Returns whether the container would start again, with the same data and the changed settings."""
        return (REQUEST["SOURCE_RESTARTS"] == "true" and not self.fixed_settings(list(self.missing_settings()))
                and self.main.value("select split_part(pg_read_file('postmaster.pid'), E'\\n', 1)") == "1"
                and self.disk()[1] in [path.rstrip("/") for path in REQUEST["SOURCE_VOLUMES"].split("\n")])

    def fixed_settings(self, keys: list[str]) -> list[str]:
        return [key for key in self.main.column("select name from pg_settings where source = 'command line'")
                if key in keys]

    def enable_replication(self) -> None:
        if not (missing := self.missing_settings()):
            return
        started = self.main.value("select pg_postmaster_start_time()::text")
        if not REQUEST["RESTART_SOURCE"] or self.state.get("restarted", started) != started or not self.can_restart():
            raise Refusal(f"{assignments(missing)} is not in effect: set it, and restart the source")
        for key, value in missing.items():
            self.main.run(f"alter system set {key} = {text(value)}")
        self.save(restarted=started)
        with suppress(psycopg2.Error):  # The shutdown ends this session
            self.main.run("copy (select where false) to program 'kill -INT 1'")
        raise Retry(f"restarting {REQUEST['SOURCE']} with {assignments(missing)}")

    def limit_retention(self) -> None:
        """Lets the slots of an abandoned import take at most a quarter of the free space."""
        if "keep_size" in self.state and self.state.get("is_limited"):
            return
        limit = max(self.disk()[0] // 4 // 2**20, 1)
        if "keep_size" not in self.state:
            if 0 <= self.main.value(f"select setting::int from pg_settings where name = '{KEEP_SIZE}'") <= limit:
                return
            self.save(keep_size=self.main.value(f"select setting from pg_file_settings where name = '{KEEP_SIZE}' "
                                                "and sourcefile like '%postgresql.auto.conf'"))
        self.set_keep_size(f"{limit}MB")
        self.save(is_limited=True)

    def set_keep_size(self, value: str | None) -> None:
        self.main.run(f"alter system set {KEEP_SIZE} = {text(value) if value else 'default'}")
        self.main.run("select pg_reload_conf()")

    def block(self) -> None:
        """Returns when no other role can log in or has a session. Each block has its own token."""
        while True:
            logins = self.main.column(f"select rolname from pg_roles where rolcanlogin and rolname <> '{OWN}'")
            if logins or not self.state.get("block"):
                self.save(*(f"alter role {name(role)} nologin" for role in logins), block=secrets.token_hex(8),
                          logins=sorted({*logins, *self.state.get("logins", [])}))
            # A session that has just passed the login check has a lock, but is not in pg_stat_activity yet
            locking = set(self.main.column("select pid from pg_locks where pid is not null"))
            sessions = dict(self.main.rows("select pid, backend_type = 'client backend' "
                                           f"and usename is distinct from '{OWN}' from pg_stat_activity"))
            pids = (locking - set(sessions)) | {pid for pid, is_client in sessions.items() if is_client}
            if not pids and not logins:
                return
            self.main.run(*(f"select pg_terminate_backend({pid})" for pid in pids))
            time.sleep(0.01)

    def reopen(self) -> None:
        """Undoes `block`, unless the target may have accepted writes."""
        self.state = self.note(OWN) or {}
        if self.is_claimed() and self.state.get("block") and not self.state.get("opened"):
            logins = set(self.state["logins"]) & set(self.roles())
            self.save(*(f"alter role {name(role)} login" for role in logins), block=None, logins=[])

    def drop_slots(self, condition: str = "true") -> None:
        while slots := self.main.rows(f"{self.slots()} and {condition}"):
            for slot, _, pid in slots:
                with suppress(psycopg2.errors.ObjectInUse, psycopg2.errors.UndefinedObject):
                    self.main.run(f"select pg_terminate_backend({pid})" if pid
                                  else f"select pg_drop_replication_slot({text(slot)})")
            time.sleep(0.05)

    def unwatch(self, database: str) -> None:
        self[database].run(f"drop publication if exists {OWN}", f"drop schema if exists {OWN} cascade")

    def release(self) -> None:
        """Removes everything but the role."""
        self.drop_slots()
        for database in self.main.column("select datname from pg_database where datallowconn"):
            self.unwatch(database)
        if "keep_size" in self.state:
            self.set_keep_size(self.state["keep_size"])

    def unclaim(self) -> None:
        superuser = self.main.value("select rolname from pg_roles where oid = 10")
        self.main.run(f"set session authorization {name(superuser)}", f"drop role {OWN}")


def assignments(settings: dict[str, str]) -> str:
    return ", ".join(f"{key}={value}" for key, value in settings.items())
