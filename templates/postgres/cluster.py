"""Access to the local server, and to Patroni's state in the Kubernetes API."""
import json
import os
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, NoReturn

import psycopg2

Json = dict[str, Any]
NAME, POD = os.environ["PATRONI_SCOPE"], os.environ["PATRONI_NAME"]
ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
TLS = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
TERMINATION_LOG = Path("/dev/termination-log")
CONNECTION = threading.local()  # Kept open, because a handshake costs more than a request
FAILURES = (OSError, HTTPException, ValueError, psycopg2.Error)


def log(message: str) -> None:
    print(message, file=sys.stderr, flush=True)


def fail(message: str) -> NoReturn:
    """Exits with an error that no retry fixes, which `stead new --apply` reports."""
    log(f"FATAL: {message}")
    TERMINATION_LOG.write_text(message)
    sys.exit(os.EX_CONFIG)


def api(path: str, patch: Json | None = None, group: str = "api/v1") -> Json:
    """Gets or patches an object of this namespace. Returns {} if it does not exist."""
    url = f"/{group}/namespaces/{os.environ['PATRONI_KUBERNETES_NAMESPACE']}/{path}"
    token = (ACCOUNT / "token").read_text().strip()
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/merge-patch+json"}
    status, reason, body = request("PATCH" if patch else "GET", url, patch and json.dumps(patch), headers)
    if status not in (200, 404):
        raise HTTPException(f"{path}: {status} {reason}")
    return json.loads(body) if status == 200 else {}


def request(method: str, *arguments: Any) -> tuple[int, str, bytes]:
    """Repeats a read if the server has closed the connection. A write always gets a new one."""
    reused, CONNECTION.server = getattr(CONNECTION, "server", None), None
    if reused and method != "GET":
        reused.close()
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
    server = reused or HTTPSConnection(host, port, context=TLS, timeout=10)
    try:
        server.request(method, *arguments)
        response = server.getresponse()
        CONNECTION.server, body = server, response.read()
        return response.status, response.reason, body
    except (OSError, HTTPException) as failure:
        server.close()
        CONNECTION.server = None
        if not reused or method != "GET" or isinstance(failure, TimeoutError):
            raise
        return request(method, *arguments)


class Record(dict[str, str]):
    """The annotations of Patroni's ConfigMap `config`, `leader` or `sync`."""

    def __init__(self, key: str) -> None:
        self.path = f"configmaps/{NAME}-{key}"
        metadata = api(self.path).get("metadata", {})
        self.version = metadata.get("resourceVersion")
        super().__init__(metadata.get("annotations", {}))

    def write(self, **annotations: str | None) -> None:
        """Fails if the record has changed since it was read."""
        api(self.path, {"metadata": {"resourceVersion": self.version, "annotations": annotations}})


def members(selector: str = "") -> list[Json]:
    """Returns the metadata of the database's pods."""
    labels = f"app.kubernetes.io/name=postgres,app.kubernetes.io/instance={NAME},app.kubernetes.io/component=database"
    return [pod["metadata"] for pod in api(f"pods?labelSelector={labels}{selector}")["items"]]


def replicas() -> int:
    count: int = api(f"statefulsets/{NAME}", group="apis/apps/v1").get("spec", {}).get("replicas", 0)
    return count


def voters() -> set[str]:
    """Returns the replicas that take part in commits and elections."""
    return set(Record("sync").get("sync_standby", "").split(",")) - {""}


@contextmanager
def session() -> Iterator[Any]:
    """Yields a superuser's cursor whose commits do not wait for replicas, and whose statements are not recorded."""
    options = ("-c synchronous_commit=local -c lock_timeout=5s -c log_statement=none -c log_min_error_statement=panic "
               "-c log_min_duration_statement=-1 -c pg_stat_statements.track=none -c statement_timeout=0")
    with closing(psycopg2.connect(user="postgres", dbname="postgres", connect_timeout=5, options=options)) as server:
        server.autocommit = True
        yield server.cursor()


@contextmanager
def peer(pod: str) -> Iterator[Any]:
    """Yields a cursor on another server."""
    if not (address := api(f"pods/{pod}").get("status", {}).get("podIP")):
        raise ValueError(f"{pod} has no address")
    with closing(psycopg2.connect(
        host=address, user="rewinder", dbname="postgres", connect_timeout=5, tcp_user_timeout=5000, keepalives_idle=5,
        sslmode="verify-ca", sslrootcert="/tls/ca.crt", sslcert="/tls/tls.crt", sslkey="/tls/tls.key",
    )) as server:
        yield server.cursor()


def control_data() -> dict[str, str]:
    """Returns the fields that pg_controldata prints. A damaged file adds the field WARNING."""
    result = subprocess.run(["pg_controldata"], capture_output=True, text=True, errors="replace")
    # PostgreSQL 17 prints its warnings to stderr
    output = result.stdout + result.stderr.replace("pg_controldata: warning:", "WARNING:")
    return {key: value.strip() for key, _, value in (line.partition(":") for line in output.splitlines())}


def column(cursor: Any, query: str, *values: object) -> list[Any]:
    cursor.execute(query, values)
    return [row[0] for row in cursor]
