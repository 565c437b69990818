"""Imports a running server, in the phase that the argument names. `stead new --import-from` runs this.

The source is marked as replaced before the target opens, and a source with that mark is never reopened. So the two
never both accept writes.
"""
import os
import shlex
import sys
import time
from contextlib import suppress
from functools import partial
from urllib.parse import urlencode

import psycopg2
from psycopg2.extensions import parse_dsn

import import_catalog as catalog
import import_rest as rest
from import_check import check
from import_compare import compare
from import_follow import Follower
from import_report import REQUEST, Refusal, Retry, Unstarted, command, read_request, say, stopped
from import_server import OWN, OWN_TABLE, RELATIONS
from import_source import Source, given_user
from import_target import Target, credential

SHORT = 1  # The seconds that one step may add to the pause in writes
LAST_WRITES_TIMEOUT = 30
# Connections, shutdowns, deadlocks, and locks or objects in use
TRANSIENT_ERRORS = ("08", "57", "40", "55P03", "55006", "25006", "53300")


def connect() -> tuple[Source, Target]:
    target, source = Target(), Source([OWN, given_user()])
    source.lock()
    return source, target


def vacant() -> None:
    Target().check_vacant(Source([OWN, given_user()]))


def start() -> None:
    source, target = connect()
    if source.is_claimed() and source.state.get("block"):
        raise Refusal(f"its logins are already blocked: run {command('--finish-import')}")
    if not target.is_closed():
        if source.is_claimed():
            raise stopped(f"{REQUEST['NAME']} has lost the state of its import")
        target.close(source)
    if not target.state.get("is_vacant"):
        target.confirm_closed(source)
    if "databases" in target.state and not source.is_claimed():
        raise stopped("it has been replaced, restored, or taken over by another import")
    source.claim(target.system_id())
    if source.login["user"] != OWN:
        source.main.connection.close()
        source = Source([OWN])
        source.lock()
    if not REQUEST["STOP_WRITES"]:
        source.enable_replication()
        source.limit_retention()
    if "databases" not in target.state:
        catalog.copy_default_locale(source, target)
        target.save(databases=source.databases(), roles=source.roles(), fingerprints=catalog.fingerprints(source))
    if REQUEST["STOP_WRITES"]:
        say(f"{REQUEST['SOURCE']} still accepts writes; they stop for the whole copy when you finish the import")
    else:
        follow(source, target)
    target.save(is_copied=True)


def follow(source: Source, target: Target) -> None:
    follower = Follower(source, target)
    follower.check()
    target.copy_roles(source)
    follower.update_connections()
    follower.subscribe()
    source.unlock()  # The copy needs no help, and can be cancelled
    follower.wait_for_copy()
    if not target.state.get("is_copied"):
        analyse(target)
    follower.catch_up(follower.databases)
    source.lock()
    follower.check()
    say(f"{REQUEST['NAME']} has copied {REQUEST['SOURCE']}, and follows its writes")


def analyse(target: Target) -> None:
    say("collecting statistics")
    for database in target.state["databases"]:
        target[database].run("analyze")


def block(source: Source) -> float:
    """Returns the time at which the writes stopped."""
    say(f"blocking the logins of {REQUEST['SOURCE']}")
    since = time.monotonic()
    source.block()
    if prepared := source.main.value("select gid from pg_prepared_xacts"):
        raise Refusal(f"it has the prepared transaction {prepared}: commit it or roll it back")
    return since


def complete_followed(source: Source, target: Target) -> float:
    follower = Follower(source, target)
    follower.check()
    follower.update_connections()
    if not source.state.get("block") or target.state.get("senders") != follower.senders():
        source.reopen()
        follower.catch_up(follower.databases)
        senders = follower.senders()
        for database in follower.databases:
            compare(source, target, database, partial(follower.catch_up, [database]))
        target.save(senders=senders, refresh_time=rest.refresh_views(source, target, follower.databases))
        while follower.catch_up(follower.databases) > SHORT:
            say("waiting until the copy is less than a second behind the source")
        follower.check()
    since = block(source)
    follower.check()
    follower.catch_up(follower.databases, LAST_WRITES_TIMEOUT)
    # A clone of the target has its subscriptions, and may have consumed changes between two connections
    if target.state["senders"] != follower.senders():
        raise Retry("replication has reconnected, so the tables are compared again")
    target.copy_roles(source)
    for database in follower.databases:
        rest.copy_unpublished(source, target, database)
        rest.copy_sequences(source[database], target[database])
    if target.state["refresh_time"] <= SHORT:
        rest.refresh_views(source, target, follower.databases)
    return since


def complete_stopped(source: Source, target: Target) -> float:
    since = block(source)
    target.save(**{key: sorted({*target.state[key], *names})
                   for key, names in (("databases", source.databases()), ("roles", source.roles()))})
    target.copy_roles(source)
    for database in source.databases():
        say(f"copying the database {database}")
        catalog.copy_database(source, target, database, [])
        compare(source, target, database, lambda: None)
        target[database].run("analyze")
    return since


def finish() -> None:
    source, target = connect()
    if not source.is_claimed() or not (source.state.get("opened") or target.is_closed()):
        raise stopped("one of the servers has no record of this import")
    since = None
    if target.is_closed():
        if not target.state.get("is_copied"):
            resume = command(f"--import-from {shlex.quote(REQUEST['SOURCE'])} --apply")
            raise Refusal(f"the copy is incomplete: first run {resume}")
        # The copy is complete only for the block during which it was made
        if not source.state.get("block") or target.state.get("complete") != source.state["block"]:
            since = complete(source, target)
        source.save(opened=True, is_stale=target.state.get("refresh_time", 0) > SHORT)
        target.unsubscribe()
        target.open()
    pause = f" after a pause in writes of {time.monotonic() - since:.1f} s" if since else ""
    say(f"{REQUEST['NAME']} is open{pause}")
    advise(source)
    source.release()
    if source.state["is_stale"]:
        rest.refresh_views(source, target, source.databases(), has_clients=True)
        source.save(is_stale=False)


def complete(source: Source, target: Target) -> float:
    if source.state.get("opened"):
        raise stopped(f"{REQUEST['NAME']} has returned to a state before it opened, and the source stays blocked")
    try:
        since = (complete_stopped if REQUEST["STOP_WRITES"] else complete_followed)(source, target)
        target.save(complete=source.state["block"])
        return since
    except BaseException:
        with suppress(psycopg2.Error):  # The next run continues with the blocked source
            source.reopen()
        raise


def advise(source: Source) -> None:
    target = REQUEST["NAME"]
    login = ("its user, password and database stay the same" if source.password else
             f"the password of postgres is the key admin-password of secret/{target}-credentials")
    say(f"In your application, change the database's host to {target}.{REQUEST['NAMESPACE']}.svc; {login}")
    used = [database for database in source.databases()
            if source[database].value(f"select true from {RELATIONS} where {OWN_TABLE} limit 1")]
    client = REQUEST["COMMAND"].replace("new postgres", "connect")
    if used and credential("database") not in used:
        say(f"To see the data: {client} --admin -- -d {shlex.quote('postgres' if 'postgres' in used else used[0])}")
    else:
        say(f"To see the data: {client} --admin")


def cancel() -> None:
    target = Target()
    try:
        source = Source([OWN, given_user()])
    except Retry as reason:
        if target.is_closed():
            raise Refusal(f"{reason}. If it is lost, delete the copy with {command('--delete-data')}") from None
        say(f"{REQUEST['NAME']} is open and stays as it is; {REQUEST['SOURCE']} is unreachable, and is left alone")
        return
    source.lock()
    has_opened = source.is_claimed() and source.state.get("opened")
    if has_opened and (not target.is_closed() or target.state.get("complete") == source.state["block"]):
        raise Refusal(f"{REQUEST['NAME']} has taken over from it for good: run {command('--finish-import')}")
    source.reopen()
    if target.is_closed():
        target.unsubscribe()
    if source.is_claimed():
        source.release()
        if not has_opened:
            source.unclaim()
    if target.is_closed():
        target.discard()
    state = "stays blocked, because its copy was open earlier" if has_opened else "is released"
    say(f"The import is cancelled, and {REQUEST['SOURCE']} {state}")


def monitor() -> None:
    """Checks a running import for import_monitor.py. A subscription takes the place of the command's input."""
    target, name = Target(), os.environ["PATRONI_SCOPE"]
    login = parse_dsn(target.main.value(f"select subconninfo from pg_subscription where subname ~ '^{OWN}_'"))
    REQUEST.update(ID=target.state["id"], NAME=name, SOURCE="the source", SOURCE_HOST=login["host"],
                   SOURCE_PORT=login["port"], SOURCE_DATABASE=login["dbname"], SOURCE_QUERY=urlencode(login),
                   COMMAND=f"stead new postgres {name} -n {os.environ['PATRONI_KUBERNETES_NAMESPACE']}")
    follower = Follower(Source([OWN]), target)
    follower.check()
    for _ in range(3):
        follower.check_errors(patience=0.5)
        time.sleep(1)


PHASES = {"check": check, "vacant": vacant, "start": start, "finish": finish, "cancel": cancel, "monitor": monitor}


def run(phase: str) -> None:
    try:
        PHASES[phase]()
    except psycopg2.Error as error:
        message = error.diag.message_primary or str(error)
        is_disconnected = not error.pgcode and not isinstance(error, psycopg2.ProgrammingError)
        if is_disconnected or (error.pgcode or "").startswith(TRANSIENT_ERRORS):
            raise Retry(f"retrying after: {message}") from None
        raise Refusal(message) from None


def main(phase: str) -> int:
    read_request()
    try:
        run(phase)
    except (Refusal, Retry) as reason:
        if isinstance(reason, Retry) and phase != "check":
            say(reason)
            return os.EX_TEMPFAIL
        say(f"stead.dev/error: {reason}")
        return os.EX_NOPERM if isinstance(reason, Unstarted) else os.EX_CONFIG
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
