"""Checks the source before anything changes, and rehearses the copy of its schema on a temporary server."""
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager

import psycopg2

import import_catalog as catalog
from import_follow import obstacles
from import_report import REQUEST, Refusal, adopt_secret, hazard, listed, say, size
from import_server import OWN, Server, text, use_programs
from import_source import KEEP_SIZE, SYNC_WORKERS, Source, assignments, given_user
from import_target import CLOSED, MEMBER_ROLES, total_size

OLDEST, OLDEST_FOLLOWED = 10, 13  # Older servers cannot limit the WAL that a slot retains
DATA_SHARE = 0.6  # The template gives up to three eighths of a volume to WAL
STOP_WRITES = "--stop-writes # copies everything in --finish-import, while the application waits"
BEHAVIOUR = ("timezone", "datestyle", "intervalstyle", "lc_monetary", "lc_numeric", "lc_time", "search_path",
             "default_text_search_config", "bytea_output", "standard_conforming_strings")
LIMITS = {"max_connections": 110, "max_locks_per_transaction": 64, "max_prepared_transactions": 0}
REMOTE_CLIENTS = f"""pg_stat_activity join pg_stat_ssl using (pid) where backend_type = 'client backend'
    and client_addr is not null and not client_addr <<= '127.0.0.0/8' and client_addr <> '::1'
    and application_name <> '{OWN}'"""


def check_server(source: Source) -> None:
    version = int(REQUEST["PARAMETER_version"])
    if not OLDEST <= source.major <= version:
        raise Refusal(f"it runs PostgreSQL {source.major}, but version={version} imports only {OLDEST} to {version}: "
                      "use a dump, or a later version")
    if source.main.value("select pg_is_in_recovery()"):
        raise Refusal("it is a standby: import its primary")
    if rival := source.rival():
        raise Refusal(rival)
    if not REQUEST["SOURCE_ADDRESS"]:
        identities = set()
        for _ in range(12):
            with closing((session := source.connect(source.login["dbname"])).connection):
                identities.add(session.value("select pg_postmaster_start_time()"))
        if len(identities) > 1:
            raise Refusal("its address leads to several servers, whose data can differ: name one pod")
    closed = source.main.column("select datname from pg_database where not datallowconn and datname <> 'template0'")
    if closed:
        raise Refusal(f"the databases {listed(closed)} allow no connections: allow them, or drop those databases")
    if not source.main.value("select true from pg_hba_file_rules where type ~ '^host' and auth_method <> 'reject' "
                             f"and user_name && '{{all,{OWN}}}' and 'all' = any(database)"):
        raise Refusal(f"its pg_hba.conf would reject the import: add a line for all databases and the user {OWN}")
    if REQUEST["PARAMETER_extensions"]:
        raise Refusal("the import brings the source's extensions: add --set extensions afterwards")


def adopt_logins(source: Source) -> None:
    """The credentials Secret sets two passwords. They must be those that the application knows."""
    user, roles = given_user(), source.roles()
    if user == "postgres" and source.password:
        adopt_secret("admin-password", source.password)
        say(f"stead.dev/effect: secret/{REQUEST['NAME']}-credentials: admin-password is the source's password")
    if user != "postgres" and user in (REQUEST["ENV_POSTGRES_USER"], REQUEST["SECRET_username"]) and source.password:
        adopt_secret("username", user)
        adopt_secret("password", source.password)
        say(f"stead.dev/effect: secret/{REQUEST['NAME']}-credentials: username and password are the source's")
    elif REQUEST["SECRET_username"] in roles:
        adopt_secret("username", f"stead_{REQUEST['SECRET_username']}")
    database = REQUEST["SOURCE_DATABASE"] or REQUEST["ENV_POSTGRES_DB"] or user
    if database != "postgres" and not database.startswith("pg_") and database in source.databases():
        adopt_secret("database", database)


def check_roles(source: Source) -> None:
    if clashing := sorted({*MEMBER_ROLES, CLOSED} & set(source.roles())):
        hazard(f"the new database needs the role names {listed(clashing)} itself: rename them in the source")
    if given_user() != "postgres" and source.main.value(
            "select not rolsuper or rolcanlogin and rolpassword is not null from pg_authid where rolname = 'postgres'"):
        hazard("the role postgres would get another password or more privileges: import as postgres, or rename it")
    logins = (f"select rolname from pg_authid where rolcanlogin and rolname not in "
              f"('postgres', {text(REQUEST['SECRET_username'])})")
    if weak := source.main.column(f"{logins} and (rolpassword like 'md5%' or rolpassword is null and oid in "
                                  f"(select usesysid from {REMOTE_CLIENTS})) order by 1"):
        hazard(f"the roles {listed(weak)} have an MD5 password or none, and could not log in: in the source, run "
               "SET password_encryption = 'scram-sha-256', and ALTER ROLE … PASSWORD with their passwords")
    if source.main.value("select true from pg_db_role_setting s left join pg_database d on d.oid = setdatabase, "
                         "unnest(setconfig) setting where coalesce(datname, 'postgres') = 'postgres' and (setrole = 0 "
                         "or pg_get_userbyid(setrole) = 'postgres') and setting ~ '^default_transaction_(iso|read)' "
                         "union select true from pg_settings where name = 'default_transaction_isolation' "
                         "and reset_val <> boot_val and current_database() = 'postgres'"):
        hazard("default_transaction_isolation or default_transaction_read_only would also apply to Patroni: set it "
               "only for roles and databases other than postgres")


def check_tls(source: Source) -> None:
    if REQUEST["PARAMETER_plaintext"] == "true" or REQUEST["GIVEN_plaintext"]:
        return
    clients = source.main.column("select distinct usename || ' at ' || host(client_addr) "
                                 f"from {REMOTE_CLIENTS} and not ssl")
    if clients or source.main.value("show ssl") == "off":
        hazard(f"the source's clients connect without TLS{f' ({listed(clients)})' if clients else ''}, which the new "
               "database requires",
               "--set plaintext=true # accepts them as they are",
               "--set plaintext=false # requires TLS, which psql and JDBC use unless they have sslmode=disable")


def check_space(source: Source) -> None:
    data, volume = total_size(source), int(REQUEST["SIZE_BYTES"])
    if (needed := int(data / DATA_SHARE)) > volume:
        hazard(f"the source's {size(data)} and their WAL do not fit into {size(volume)}",
               f"--size {-(-needed // 2**30)}Gi # makes the volumes large enough")


def check_replication(source: Source) -> None:
    problems = [found for database in source.databases() for found in obstacles(source[database], database)]
    if source.major < OLDEST_FOLLOWED or source.fixed_settings([KEEP_SIZE]):
        problems.append(f"the source's {KEEP_SIZE} cannot be set, so an abandoned import could fill its disk")
    for problem in problems:
        hazard(problem, *([STOP_WRITES] if problem == problems[-1] else []))
    if missing := source.missing_settings():
        need = f"the source needs {assignments(missing)} before its writes can be followed"
        if not source.can_restart():
            hazard(f"{need}: set that, and restart it with its data on a volume", STOP_WRITES)
        elif not REQUEST["RESTART_SOURCE"]:
            hazard(need, "--restart-source # sets that, and restarts the source once", STOP_WRITES)
        else:
            say(f"stead.dev/effect: {REQUEST['SOURCE']}: it restarts once, with {assignments(missing)}")


def check_extensions(source: Source, rehearsal: Server) -> bool:
    """Returns whether the new database has them all."""
    # pg_dump and logical replication do not copy the tables of these two
    available = set(rehearsal.main.column("select name from pg_available_extensions")) - {"timescaledb", "citus"}
    used = {found for database in source.databases()
            for found in source[database].column("select extname from pg_extension")}
    if missing := sorted(used - available):
        hazard(f"the extensions {listed(missing)} cannot be imported: drop them, or use an --image that has them")
    return not missing


@contextmanager
def temporary_server() -> Iterator[Server]:
    with tempfile.TemporaryDirectory() as data:
        libraries = REQUEST["SETTING_shared_preload_libraries"] or "pg_stat_statements"
        subprocess.run(["initdb", "--no-sync", "-Atrust", "-Upostgres", "-EUTF8", "--locale=C.UTF-8", data],
                       stdout=subprocess.DEVNULL, check=True)
        with open(f"{data}/postgresql.conf", "a") as file:
            print(f"listen_addresses = ''\nunix_socket_directories = '{data}'\nfsync = off\nshared_buffers = 16MB\n"
                  f"shared_preload_libraries = {text(libraries)}", file=file)
        control = ["pg_ctl", "--silent", "-D", data, f"--log={data}/log"]
        subprocess.run([*control, "start"], check=True)
        try:
            yield Server({"host": data, "user": "postgres", "dbname": "template1"})
        finally:
            subprocess.run([*control, "stop", "--mode=immediate"], check=True)


def adopt_settings(source: Source, rehearsal: Server) -> None:
    """Keeps the settings that change the results of queries, and the limits that the application may need."""
    query = "select lower(name), reset_val from pg_settings"
    defaults, found = dict(rehearsal.main.rows(query)), dict(source["template1"].rows(query))
    source.disconnect("template1")
    settings = {key: found[key] for key in BEHAVIOUR if found[key] != defaults[key]}
    rehearsal.main.run(*(f"select set_config({text(key)}, {text(value)}, true)" for key, value in settings.items()))
    settings |= {key: found[key] for key, default in LIMITS.items() if int(found[key]) > default}
    workers = len(source.databases()) + SYNC_WORKERS
    if not REQUEST["STOP_WRITES"]:
        # The launcher and parallel queries also need processes
        needed = {"max_logical_replication_workers": workers, "max_worker_processes": workers + 4,
                  "max_replication_slots": workers}
        settings |= {key: count for key, count in needed.items() if count > int(defaults[key])}
    for key, value in settings.items():
        if key not in (given.lower().removeprefix("setting_") for given in REQUEST if REQUEST[given]):
            say(f"stead.dev/setting: {key}={value}")


def rehearse(source: Source) -> None:
    with temporary_server() as rehearsal:
        if not check_extensions(source, rehearsal):
            return
        try:
            catalog.copy_roles(source, rehearsal, set())
            catalog.create_new(rehearsal, catalog.locale(source, "template1"))
            for database in source.databases():
                catalog.copy_database(source, rehearsal, database, ["--schema-only"])
            adopt_settings(source, rehearsal)
        except (psycopg2.DataError, psycopg2.ProgrammingError, psycopg2.NotSupportedError) as error:
            hazard(f"the new database rejects a locale or a setting of the source ({error.diag.message_primary}): "
                   "change it there, or use an --image that has it")


def check() -> None:
    use_programs(REQUEST["PARAMETER_version"])
    source = Source([OWN, given_user()])
    check_server(source)
    if source.main.value("select true from pg_subscription where subenabled"):
        hazard("the source has a subscription, whose writes would continue after the import: disable it first")
    adopt_logins(source)
    check_roles(source)
    check_space(source)
    rehearse(source)
    check_tls(source)
    if not REQUEST["STOP_WRITES"]:
        check_replication(source)
