"""Access to the archive, and to the agents beside the servers."""
import json
import os
import re
import signal
import socket
import ssl
import subprocess
import sys
from functools import lru_cache
from typing import Any, Literal, NamedTuple
from urllib.parse import urlsplit

NAME, NAMESPACE = os.environ["DATABASE"], os.environ["NAMESPACE"]
WRITE_PORT, READ_PORT, AGENT_PORT = 8432, 8433, 8434
CONFIG = os.environ["PGBACKREST_CONFIG"]
URL = os.environ.get("S3_URL")  # Unset if the archive is a volume
UNENCRYPTED = "the archive is not encrypted, but the s3-secret has the key password"
Stanza = dict[str, Any]  # An item of `pgbackrest info`

os.environ.pop("PGBACKREST_STANZA", None)
for number in signal.SIGTERM, signal.SIGINT:
    signal.signal(number, lambda received, _: os._exit(128 + received))


class Backup(NamedTuple):
    time: int
    stanza: str
    label: str
    type: str
    first_segment: str


class Failure(Exception):
    pass


def log(message: str) -> None:
    print(message, file=sys.stderr, flush=True)


def duration(variable: str) -> int:
    """Returns a setting such as 7d in seconds."""
    text = os.environ[variable]
    return int(text[:-1]) * {"s": 1, "m": 60, "h": 3600, "d": 86400}[text[-1]]


def cause(text: str) -> str:
    """Reduces an error message of pgBackRest to one line."""
    prefixes = (r".*encountered error\(s\):|ERROR: \[\d+\]: |repo1: |\[\w+Error\] |"
                r"raised from \S+ \w+ protocol( on \S+)?: ")
    return " ".join(re.sub(prefixes, "", text).strip().replace(":\n", ": ").split("\n")[0].split())


def remote(port: int) -> list[str]:
    """Returns the options with which pgBackRest reaches the bucket, or this port of the archive's pod."""
    if URL:
        url = urlsplit(URL)
        _, bucket, path = url.path.split("/", 2)
        options: dict[str, object] = {
            "type": "s3", "s3-endpoint": url.netloc, "s3-bucket": bucket, "s3-uri-style": "path",
            "path": f"/{path}", "storage-ca-file": os.path.exists("/s3/ca.crt") and "/s3/ca.crt",
            "cipher-type": "PGBACKREST_REPO1_CIPHER_PASS" in os.environ and "aes-256-cbc"}
        return ["--io-timeout=10", *(f"--repo1-{key}={value}" for key, value in options.items() if value)]
    options = {"": f"{NAME}-archive.{NAMESPACE}.svc", "-port": port, "-type": "tls",
               "-ca-file": "/tls/ca.crt", "-cert-file": "/tls/tls.crt", "-key-file": "/tls/tls.key"}
    return [f"--repo1-host{key}={value}" for key, value in options.items()]


def pgbackrest(*arguments: str | os.PathLike[str]) -> str:
    result = subprocess.run(["pgbackrest", *arguments], capture_output=True, text=True, errors="replace")
    if result.returncode:
        raise Failure(cause(result.stderr) or f"pgbackrest exited with status {result.returncode}")
    return result.stdout


def password_problem(message: str) -> str | Literal[False] | None:
    if "PGBACKREST_REPO1_CIPHER_PASS" not in os.environ:
        return "Salted__" in message and "the archive is encrypted, and the s3-secret lacks the key password"
    if "cipher header invalid" in message:
        return UNENCRYPTED
    if re.search("CryptoError|FormatError", message):
        return "the password in the s3-secret does not decrypt the archive"
    return None


def stanzas(*options: str) -> dict[str, Stanza]:
    """Returns the archive's stanzas by name. Their names sort by age."""
    # The message about a file that cannot be decrypted quotes its bytes
    output = pgbackrest("info", "--output=json", *options)
    found = {stanza["name"]: stanza for stanza in json.loads(output, strict=False)}
    if found and (status := found[max(found)]["repo"][0]["status"])["code"] == 99:
        raise Failure(password_problem(status["message"]) or cause(status["message"]))
    return found


def backups(*of_stanzas: Stanza) -> list[Backup]:
    return sorted(Backup(it["timestamp"]["stop"], stanza["name"], it["label"], it["type"], it["archive"]["start"])
                  for stanza in of_stanzas for it in stanza["backup"])


def wal_directory(stanza: Stanza) -> str:
    return f"archive/{stanza['name']}/{stanza['db'][0]['version']}-1"


def tls(protocol: int) -> ssl.SSLContext:
    return load_tls(protocol, os.readlink("/tls/..data"))


@lru_cache(maxsize=2)
def load_tls(protocol: int, _version: str) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations("/tls/ca.crt")
    context.load_cert_chain("/tls/tls.crt", "/tls/tls.key")
    return context


def call_primary(**request: object) -> dict[str, Any] | None:
    """Returns the response of the primary's agent, or None if there is no primary."""
    host, failure = f"{NAME}-pods.{NAMESPACE}.svc", None
    try:
        addresses: list[Any] = socket.getaddrinfo(host, AGENT_PORT, type=socket.SOCK_STREAM)
    except socket.gaierror:
        return None
    for *_, address in addresses:
        try:
            with socket.create_connection(address[:2], timeout=3) as plain:
                plain.settimeout(10)
                with tls(ssl.PROTOCOL_TLS_CLIENT).wrap_socket(plain, server_hostname=host) as agent:
                    agent.settimeout(60)
                    agent.sendall(json.dumps(request).encode() + b"\n")
                    response: dict[str, Any] | None = json.loads(agent.makefile().readline())
                    if response:
                        return response
        except (OSError, ValueError) as error:
            failure = f"the archive container of the server at {address[0]} is unreachable: {error}"
    return {"problem": failure} if failure else None


if __name__ == "__main__":
    os.execvp("pgbackrest", ["pgbackrest", *sys.argv[1:], *remote(READ_PORT)])
