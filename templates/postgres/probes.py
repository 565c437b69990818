"""Answers ready.sh and liveness.sh. Starting pg_isready and curl for each probe costs more than the idle server."""
import json
import socketserver
import ssl
from contextlib import closing, suppress
from http.client import HTTPSConnection
from typing import Any

import psycopg2

from accounts import refusal
from cluster import FAILURES, POD
from versions import DATA

PORT = 8009
OPTIONS = "-c statement_timeout=1000 -c log_statement=none -c pg_stat_statements.track=none"
REPLICATION = """select pg_is_in_recovery(),
    exists(select from pg_stat_get_wal_receiver() where status = 'streaming' and sender_host is not null),
    current_setting('synchronous_standby_names') != ''
        and current_setting('synchronous_commit') not in ('off', 'local'),
    exists(select from pg_stat_get_wal_senders() where sync_state in ('sync', 'quorum'))"""
LOOPBACK_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
LOOPBACK_TLS.check_hostname, LOOPBACK_TLS.verify_mode = False, ssl.CERT_NONE


def patroni(path: str) -> tuple[int, Any]:
    """Returns the status and the body. No response is normal while Patroni starts."""
    with suppress(*FAILURES), closing(HTTPSConnection("localhost", 8008, context=LOOPBACK_TLS, timeout=5)) as server:
        server.request("GET", f"/{path}")
        response = server.getresponse()
        return response.status, json.loads(response.read() or "{}")
    return 0, {}


def writes(cursor: Any) -> str:
    """Returns the report on writes."""
    cursor.execute(REPLICATION)
    is_replica, is_streaming, needs_replica, has_replica = cursor.fetchone()
    if is_replica and is_streaming:
        return "Replica"
    if is_replica:
        return ("NoPrimary the election waits for the servers that may have newer commits; to give those commits up, "
                f"run in this pod: patronictl failover --force --candidate {POD}")
    if needs_replica and not has_replica:
        return "MembersMissing commits wait for a replica"
    return f"Accepted {refusal()}".rstrip()


def ready() -> str:
    """Returns `ok` or the error, and on a second line the report on writes, if there is one."""
    try:
        server = psycopg2.connect(user="postgres", dbname="postgres", connect_timeout=3, options=OPTIONS)
    except psycopg2.Error as error:
        return "ok" if "too many clients" in str(error) else " ".join(str(error).split())
    with closing(server), suppress(psycopg2.Error):
        server.autocommit = True
        return f"ok\n{writes(server.cursor())}"
    return "ok"


def live() -> str:
    if patroni("liveness")[0] == 503:
        return "Patroni's main loop hangs"
    # When all servers start at once, Patroni may configure a standby without primary_conninfo, which needs a restart.
    # Skip the restart while there is no leader, because it would delay the election
    with suppress(OSError):
        if ((DATA / "standby.signal").exists() and b"\nprimary_conninfo" not in (DATA / "postgresql.conf").read_bytes()
                and patroni("replica")[0] == 200):
            members = patroni("cluster")[1].get("members", [])
            if any((member.get("role"), member.get("state")) == ("leader", "running") for member in members):
                return "this replica follows no primary"
    return "ok"


class Handler(socketserver.StreamRequestHandler):
    timeout = 5

    def handle(self) -> None:
        with suppress(OSError):
            check = live if self.rfile.readline(16) == b"live\n" else ready
            self.wfile.write(check().encode() + b"\n")


def serve() -> None:
    socketserver.ThreadingTCPServer.allow_reuse_address = socketserver.ThreadingTCPServer.daemon_threads = True
    socketserver.ThreadingTCPServer(("127.0.0.1", PORT), Handler).serve_forever()
