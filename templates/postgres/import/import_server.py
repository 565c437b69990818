"""Sessions and client programs for the source, the target, and the server of the rehearsal."""
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import psycopg2
from psycopg2.extensions import make_dsn

from import_report import Refusal, Retry

Json = dict[str, Any]
OWN = "stead_import"  # The name of everything that an import creates for itself
MAX_SESSIONS = 6
# Independent of the users' settings, values have the same text on both servers, no trigger fires, and no log has a
# password. A session of a lost node ends within a minute
SESSION = """set search_path = pg_catalog; set standard_conforming_strings = on; set datestyle = iso;
    set timezone = utc; set intervalstyle = postgres; set extra_float_digits = 3; set bytea_output = hex;
    set lc_monetary = 'C'; set statement_timeout = 0; set lock_timeout = 0; set idle_in_transaction_session_timeout = 0;
    set default_transaction_read_only = off; set default_transaction_isolation = 'read committed';
    set session_replication_role = replica; set log_statement = none; set log_min_error_statement = panic;
    set log_min_duration_statement = -1; set pg_stat_statements.track = none;
    set tcp_keepalives_idle = 10; set tcp_keepalives_interval = 5; set tcp_keepalives_count = 4;
    select set_config(name, '0', false) from pg_settings where name ~ '^(idle_session|transaction)_timeout$'"""
PROGRAM_OPTIONS = "-c session_replication_role=replica -c default_transaction_read_only=off"
# The relations of users as `c`, with their quoted name as `label`
RELATIONS = f"""pg_class c join pg_namespace n on n.oid = c.relnamespace and n.nspname !~ '^pg_'
    and n.nspname not in ('information_schema', '{OWN}'), format('%I.%I', n.nspname, c.relname) label"""
NOT_OF_EXTENSION = """not exists (
    select from pg_depend where classid = 'pg_class'::regclass and objid = c.oid and deptype = 'e')"""
OWN_TABLE = f"c.relkind = 'r' and {NOT_OF_EXTENSION}"


def name(identifier: str) -> str:
    return '"' + identifier.replace('"', '""') + '"'


def text(value: object) -> str:
    return "null" if value is None else "'" + str(value).replace("'", "''") + "'"


class Session:
    def __init__(self, dsn: str, password: str, commit: str) -> None:
        self.connection = psycopg2.connect(dsn, password=password, client_encoding="UTF8")
        self.connection.autocommit = True
        self.run(f"{SESSION}; set synchronous_commit = {commit}")

    def run(self, *statements: str) -> None:
        """Runs the statements in one transaction."""
        if statements:
            self.connection.cursor().execute(";".join(statements))

    def rows(self, query: str) -> list[Any]:
        cursor = self.connection.cursor()
        cursor.execute(query)
        return list(cursor)

    def column(self, query: str) -> list[Any]:
        return [row[0] for row in self.rows(query)]

    def value(self, query: str) -> Any:
        return next(iter(self.column(query)), None)

    @contextmanager
    def snapshot(self) -> Iterator[None]:
        self.run("begin isolation level repeatable read read only", "select")
        try:
            yield
        finally:
            self.run("rollback")


class Server:
    """`server[database]` returns a session, and `main` one that is never closed to make room for others."""

    commit = "on"

    def __init__(self, login: dict[str, str], password: str = "") -> None:
        self.login, self.password = {"connect_timeout": "10", "application_name": OWN, **login}, password
        self.sessions: dict[str, Session] = {}
        self.main = self.connect(login["dbname"])
        self.major = int(self.main.value("show server_version_num")) // 10000

    def dsn(self, database: str, **options: str) -> str:
        dsn: str = make_dsn(**(self.login | {"dbname": database} | options))
        return dsn

    def connect(self, database: str) -> Session:
        return Session(self.dsn(database), self.password, self.commit)

    def __getitem__(self, database: str) -> Session:
        # The most recently used session is the last
        self.sessions[database] = self.sessions.pop(database) if database in self.sessions else self.connect(database)
        if len(self.sessions) > MAX_SESSIONS:
            self.disconnect(next(iter(self.sessions)))
        return self.sessions[database]

    def disconnect(self, database: str) -> None:
        if session := self.sessions.pop(database, None):
            session.connection.close()

    def databases(self) -> list[str]:
        return self.main.column("select datname from pg_database where datname not in "
                                f"('template0', 'template1', '{OWN}_new', '{OWN}_old') order by 1")

    def roles(self) -> list[str]:
        return self.main.column(f"select rolname from pg_roles where rolname !~ '^pg_' and rolname <> '{OWN}'")

    def note(self, role: str) -> Json | None:
        """Returns the state in a role's comment, where it commits with the changes that it describes."""
        notes = self.main.column(f"select shobj_description(oid, 'pg_authid') from pg_roles where rolname = '{role}'")
        return json.loads(notes[0] if (notes[0] or "").startswith("{") else "{}") if notes else None

    def client(self, program: str, database: str, arguments: list[str], **streams: Any) -> "subprocess.Popen[bytes]":
        environment = os.environ | {"PGPASSWORD": self.password, "PGOPTIONS": PROGRAM_OPTIONS}
        return subprocess.Popen([program, "--no-password", f"--dbname={self.dsn(database)}", *arguments],
                                env=environment, **streams)


def write_note(role: str, note: Json) -> str:
    return f"comment on role {role} is {text(json.dumps(note))}"


def use_programs(major: object) -> None:
    """Selects the programs of the target's version, whose dumps it can restore."""
    os.environ["PATH"] = f"/usr/lib/postgresql/{major}/bin:{os.environ['PATH']}"


def transfer(source: Server, target: Server, databases: tuple[str, str], options: list[str]) -> None:
    """Restores a dump, without the objects that an import has added to the source."""
    with tempfile.TemporaryDirectory() as directory, open(f"{directory}/errors", "w+", errors="replace") as errors:
        dump = ["--format=custom", "--compress=0", "--no-subscriptions", f"--exclude-schema={OWN}", *options]
        restore = ["--exit-on-error", "--no-tablespaces"]
        if "--schema-only" in options:
            file = f"{directory}/schema"
            has_failed = source.client("pg_dump", databases[0], [*dump, "--file", file], stderr=errors).wait()
            if not has_failed:
                entries = subprocess.check_output(["pg_restore", "--list", file]).splitlines(keepends=True)
                with open(f"{file}.list", "wb") as wanted:
                    wanted.writelines(entry for entry in entries if not entry.endswith(f" {OWN}\n".encode()))
                restore += ["--use-list", f"{file}.list", file]
                has_failed = target.client("pg_restore", databases[1], restore, stderr=errors).wait()
        else:
            with source.client("pg_dump", databases[0], dump, stdout=subprocess.PIPE, stderr=errors) as reader:
                has_failed = target.client("pg_restore", databases[1], restore, stdin=reader.stdout,
                                           stderr=errors).wait()
            has_failed = has_failed or reader.returncode
        if has_failed:
            for server in source, target:  # These raise the error of a server that has restarted
                server.main.run("select")
            errors.seek(0)
            if not (message := errors.read(600)):
                raise Retry("the copy was interrupted")
            raise Refusal(f"the database {databases[0]} cannot be copied to PostgreSQL {target.major}: {message}")
