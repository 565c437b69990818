"""In-memory replacements for the peers of the scripts."""
import io
import json
import sys

from psycopg2 import sql

NOW, DAY = 1_700_000_000, 86400  # 2023-11-14 22:13:20 UTC


class Clock:
    def __init__(self):
        self.now = NOW

    def sleep(self, seconds):
        self.now += seconds
        assert self.now < NOW + 3600, "the script waits forever"


def merge(target, patch):
    """Applies a JSON merge patch (RFC 7386)."""
    for key, value in patch.items():
        if value is None:
            target.pop(key, None)
        elif isinstance(value, dict):
            merge(target.setdefault(key, {}), value)
        else:
            target[key] = value


class ApiServer:
    """A connection to an API server with a healthy database of three pods, whose primary is db-0."""

    def __init__(self):
        self.objects, self.patched = {}, []
        self.scale(3)
        self.annotate("config", initialize="1", config='{"ttl": 20}')
        self.annotate("leader", leader="db-0")
        self.annotate("sync", leader="db-0", sync_standby="db-1,db-2")
        for name, role in ("db-0", "primary"), ("db-1", "replica"), ("db-2", "replica"):
            self.pod(name, labels={"role": role}, annotations={"status": "{}"})

    def update(self, path, patch):
        stored = self.objects.setdefault(path, {"metadata": {"name": path.split("/")[1], "resourceVersion": "0"}})
        version = int(stored["metadata"]["resourceVersion"]) + 1
        merge(stored, patch)
        stored["metadata"]["resourceVersion"] = str(version)

    def scale(self, replicas):
        self.update("statefulsets/db", {"spec": {"replicas": replicas}})

    def annotate(self, record, **annotations):
        self.update(f"configmaps/db-{record}", {"metadata": {"annotations": annotations}})

    def pod(self, name, **metadata):
        self.update(f"pods/{name}", {"metadata": metadata})

    def record(self, name):
        return self.objects[f"configmaps/db-{name}"]["metadata"]["annotations"]

    def settings(self):
        return json.loads(self.record("config")["config"])

    def pods(self):
        return [pod["metadata"] for path, pod in self.objects.items() if path.startswith("pods/")]

    def primaries(self):
        return [pod["name"] for pod in self.pods() if pod["labels"].get("role") == "primary"]

    def respond(self, method, path, body):
        if path.startswith("pods?"):
            pods = [pod for pod in self.pods() if "role=primary" not in path or pod["name"] in self.primaries()]
            return 200, {"items": [{"metadata": pod} for pod in pods]}
        if path not in self.objects:
            return 404, {"kind": "Status"}
        if method == "PATCH":
            patch, version = json.loads(body), self.objects[path]["metadata"]["resourceVersion"]
            if patch["metadata"].get("resourceVersion") not in (None, version):
                return 409, {"kind": "Status"}
            self.update(path, patch)
            self.patched.append(path)
        return 200, self.objects[path]

    def request(self, method, url, body, _headers):
        status, document = self.respond(method, url.split("/namespaces/shop/")[1], body)
        self.response = io.StringIO(json.dumps(document))
        self.response.status, self.response.reason = status, ""

    def getresponse(self):
        return self.response

    def close(self):
        pass


def render(statement):
    """Returns the text of a statement, for which psycopg2 needs a connection."""
    match statement:
        case sql.Composed():
            return "".join(map(render, statement))
        case sql.Identifier():
            return f'"{statement.string}"'
        case sql.Literal():
            return f"'{statement.wrapped}'"
        case sql.SQL():
            return statement.string
    return statement


class Database:
    """A cursor. `results` maps a part of a query to its rows, or to the values of its only column."""

    def __init__(self):
        self.statements = []
        self.results = {"pg_is_in_recovery": [False], "pg_replication_slots": [], "pg_settings": [],
                        "replay_paused": [False], "replay_lsn": [0], "distinct application_name": []}

    def execute(self, statement, _values=()):
        self.statements.append(render(statement))

    def __iter__(self):
        [rows] = [rows for part, rows in self.results.items() if part in self.statements[-1]]
        return (row if isinstance(row, tuple) else (row,) for row in rows)

    def fetchone(self):
        return next(iter(self))


def write(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def write_secret(directory, changes=None):
    keys = {"username": "app", "password": "pw", "database": "shop", "admin-password": "admin"}
    for key, value in (keys | (changes or {})).items():
        write(directory / key, value)
    return directory


def write_data(directory, system_id, version):
    """Creates a data directory of PostgreSQL."""
    write(directory / "PG_VERSION", f"{version}\n")
    write(directory / "global/pg_control").write_bytes(system_id.to_bytes(8, sys.byteorder) + b"more")


def segment(timeline, number):
    return f"{timeline:08X}{number >> 8:08X}{number & 255:08X}"


def stanza(name, *backups, system_id=1, first_segment=1):
    """Returns a stanza as in `pgbackrest info`. Each backup is a type and an age in days."""
    return {
        "name": name, "db": [{"system-id": system_id, "version": "17"}], "repo": [{"status": {"code": 0}}],
        "backup": [{"type": kind, "label": f"{kind}-{age}", "timestamp": {"stop": NOW - age * DAY},
                    "archive": {"start": segment(1, first_segment)}} for kind, age in backups],
    }
