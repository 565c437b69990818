"""The exchange with `stead new`, which templates/README.md describes."""
import base64
import sys
from collections import defaultdict
from collections.abc import Sequence

REQUEST: dict[str, str] = defaultdict(str)
MAX_LISTED = 8


class Refusal(Exception):
    """Stops the command."""


class Unstarted(Refusal):
    """Stops the command before it has changed either server."""


class Retry(Exception):
    """Requests another run."""


def read_request() -> None:
    for entry in sys.stdin.buffer.read().decode().split("\0"):
        key, _, value = entry.partition("=")
        REQUEST[key] = value


def say(message: object) -> None:
    """Prints one line. It fails once the command has exited, which ends this program too."""
    print(" ".join(str(message).split()), flush=True)


def hazard(message: str, *choices: str) -> None:
    say(f"stead.dev/hazard: {message}")
    for choice in choices:
        say(f"stead.dev/choice: {choice}")


def adopt_secret(key: str, value: str) -> None:
    REQUEST[f"SECRET_{key}"] = value
    say(f"stead.dev/secret: {key}={base64.b64encode(value.encode()).decode()}")


def command(flags: str) -> str:
    return f"`{REQUEST['COMMAND']} {flags}`"


def stopped(cause: str) -> Refusal:
    return Refusal(f"{cause}: run {command('--cancel-import')}, and import it again")


def listed(items: Sequence[str]) -> str:
    rest = len(items) - MAX_LISTED
    return ", ".join(items[:MAX_LISTED]) + (f" and {rest} more" if rest > 0 else "")


def size(count: int) -> str:
    return f"{count / 2**30:.1f}Gi" if count >= 2**30 else f"{-(-count // 2**20)}Mi"
