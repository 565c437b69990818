"""The report on writes of an etcd member."""
import pytest
from pod import Pod

# A file in responses/ is the body for that path. Without it, the server responds with an error.
STUBS = r"""
wget() { cat "$ROOT/responses/${3##*/}" 2> /dev/null || { echo "wget: $ERROR" >&2; return 1; }; }
"""
LEADER = {"metrics": "etcd_server_has_leader 1\n"}


@pytest.mark.parametrize(("responses", "error", "expected"), [
    ({"health": "{}"}, "", (0, "Accepted")),
    (LEADER | {"health?exclude=NOSPACE": "{}"}, "HTTP/1.1 503", (0, "Refused")),
    ({"metrics": "etcd_server_has_leader 0\n"}, "HTTP/1.1 503", (1, "NoQuorum")),
    (LEADER, "HTTP/1.1 503", (1, None)),
    ({}, "Connection refused", (1, None)),
])
def test_probe_reports_on_writes(tmp_path, responses, error, expected):
    pod = Pod(tmp_path, "etcd", STUBS)
    pod.write("var/lib/etcd/configured")
    for path, body in responses.items():
        pod.write(f"responses/{path}", body)
    pod.run("ready.sh", shell="sh", ERROR=error)
    assert (pod.status, pod.writes()) == expected
