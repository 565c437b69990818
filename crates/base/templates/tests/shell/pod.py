"""Runs the shell scripts of a template in a temporary directory, with functions in place of the database."""
import os
import re
import subprocess
from pathlib import Path

TEMPLATES = Path(__file__).parents[5] / "templates"
# The scripts' text is unchanged, except that these paths become relative to the temporary directory.
POD_PATHS = re.compile(
    r"(?<![\w/.}])/(scripts|credentials|tls|tmp|data|run|var|etc|dev/tcp|dev/termination-log)(?![\w-])")
WAITING = 100
# Stubs call `record` for each effect, and `unexpected` for a request that they do not implement. `sleep` only advances
# SECONDS, and ends the script with the status WAITING after MAX_SLEEPS calls.
PRELUDE = f"""
record() {{ printf '%s\\n' "$*" >> "$ROOT/effects"; }}
unexpected() {{ printf '%s\\n' "$*" >> "$ROOT/unexpected"; return 1; }}
sync() {{ :; }}
timeout() {{ shift; "$@"; }}
unset SECONDS
SECONDS=0 sleeps=0
sleep() {{
  sleeps=$((sleeps + 1))
  [ $sleeps -le $MAX_SLEEPS ] || exit {WAITING}
  SECONDS=$((SECONDS + ${{1%.*}}))
}}
"""


class Pod:
    """A pod of the database `db`. After `run`, it has the script's `status`, `output` and `effects`."""

    def __init__(self, root, app, stubs):
        assert re.fullmatch(r"[^\s*?[]+", str(root)), "the scripts do not quote their paths: set another TMPDIR"
        self.root = root
        self.stubs = stubs
        for script in [*TEMPLATES.glob("shared/*.sh"), *TEMPLATES.glob(f"{app}/*.sh")]:
            self.write(f"scripts/{script.name}", POD_PATHS.sub(r"${ROOT}/\1", script.read_text()))
        for directory in "tmp", "data", "run/redis", "var/lib/mysql":
            (root / directory).mkdir(parents=True)
        self.write("etc/resolv.conf")

    def write(self, path, text=""):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def read(self, path):
        return (self.root / path).read_text().strip()

    def has(self, path):
        return (self.root / path).exists()

    def writes(self):
        """Returns the state in the output's last report on writes, or None."""
        return [None, *re.findall(r"^stead\.dev/writes: (\w+)", self.output, re.MULTILINE)][-1]

    def keep_functions(self, script, first_command):
        """Removes a script's main part, so that a test can call its functions."""
        functions, found, _ = self.read(f"scripts/{script}").partition(f"\n{first_command}")
        assert found, f"{script} has no line that starts with {first_command}"
        self.write(f"scripts/{script}", functions)

    def run(self, script, then="", *, ordinal=0, max_sleeps=0, shell="bash", **variables):
        """Runs a script, and then further commands in the same shell."""
        self.write("effects")
        self.write("unexpected")
        environment = {
            "PATH": os.environ["PATH"], "ROOT": str(self.root), "TMPDIR": str(self.root / "tmp"), "NAME": "db",
            "NAMESPACE": "shop", "HOSTNAME": f"db-{ordinal}", "MAX_SLEEPS": str(max_sleeps), **variables,
        }
        text = f'{PRELUDE}\n{self.stubs}\n. "$ROOT/scripts/{script}"\n{then}'
        result = subprocess.run([shell, "-c", text], env=environment, cwd=self.root, stdin=subprocess.DEVNULL,
                                capture_output=True, text=True, timeout=120)
        problems = result.stderr + self.read("unexpected")
        assert not problems, problems
        self.status = result.returncode
        self.output = result.stdout
        self.effects = self.read("effects").splitlines()
