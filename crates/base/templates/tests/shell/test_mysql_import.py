"""The refusals and the statements of the import of MySQL and MariaDB that need no second kind of server."""
import subprocess

import pytest
from pod import TEMPLATES

PRELUDE = """
set -euo pipefail
shopt -s extglob
declare -A input=([SOURCE]=pod/old [ID]=id [SIZE_BYTES]=$((1 << 30)) [COMMAND]='stead new mysql shop')
is_mariadb() { [ "$ENGINE" = mariadb ]; }
report_error() { echo "$*"; }
refuse() { report_error "$*" && exit 78; }
mysqld() { echo '/usr/sbin/mysqld  Ver 8.4.10 for Linux on x86_64 (MySQL Community Server - GPL)'; }
mariadbd() { echo 'mariadbd  Ver 10.11.18-MariaDB-ubu2204 for debian-linux-gnu on x86_64'; }
for part in clients rows source check; do source "import-$part.sh"; done
"""


def run(commands, engine="mysql", stdin=""):
    result = subprocess.run(["bash", "-c", f"ENGINE={engine}\n{PRELUDE}\n{commands}"], input=stdin, text=True,
                            cwd=TEMPLATES / "shared/import", capture_output=True, timeout=120)
    assert not result.stderr
    return result.returncode, result.stdout


@pytest.mark.parametrize(("engine", "release", "advice"), [
    ("mysql", "5.7.44-log", ""),
    ("mysql", "8.4.11", ""),
    ("mysql", "5.6.51", "upgrade it to 5.7"),
    ("mysql", "9.1.0", "newer than 8.4.10"),
    ("mysql", "10.11.18-MariaDB", "use stead new mariadb"),
    ("mariadb", "10.6.20-MariaDB-ubu2004", ""),
    ("mariadb", "10.3.39-MariaDB", "upgrade it to 10.4"),
    ("mariadb", "11.4.5-MariaDB", "newer than 10.11.18"),
    ("mariadb", "8.0.40", "use stead new mysql"),
])
def test_source_must_have_the_same_engine_and_no_newer_version(engine, release, advice):
    status, output = run(f"source_release={release} source_version=$(version_number {release}); check_version", engine)
    assert status == (78 if advice else 0)
    assert advice in output


@pytest.mark.parametrize(("engine", "size_mib", "fits"), [
    ("mysql", 300, True), ("mysql", 400, False), ("mariadb", 400, True), ("mariadb", 600, False),
])
def test_tables_must_fit_beside_the_logs(engine, size_mib, fits):
    status, output = run(f"source_sql() {{ echo {size_mib << 20}; }}; check_space; stop_at_problems", engine)
    assert status == (0 if fits else 78)
    assert fits or "use --size 2Gi or more" in output


@pytest.mark.parametrize("stage", ["", "taken", "retired"])
def test_source_without_the_record_of_this_import_is_refused(stage):
    status, output = run(f"source_stage={stage}; require_own_source")
    assert status == 78
    assert "stead new mysql shop --cancel-import" in output


def test_null_is_not_quoted_and_empty_bytes_are_not_null():
    _, output = run("insert='INSERT ' format_rows xjqn", stdin="\t7B7D\t-0\t3\nNULL\tNULL\tNULL\tNULL\n")
    assert output == "INSERT (X'',_utf8mb4 X'7B7D','-0',3),\n(NULL,NULL,NULL,NULL);\n"


def test_large_row_gets_its_own_statement():
    _, output = run("insert='INSERT ' format_rows x", stdin=f"00\n00\n{'00' * 600_000}\n00\n")
    assert [statement.count("(") for statement in output.split(";\n")] == [2, 1, 1, 0]
