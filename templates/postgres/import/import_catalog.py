"""Copies the roles and creates the databases, which pg_dump leaves out."""
import hashlib
import re
import time
from contextlib import suppress

import psycopg2

from import_server import OWN, OWN_TABLE, RELATIONS, Json, Server, Session, name, text, transfer
from import_source import Source

NEW, OLD = f"{OWN}_new", f"{OWN}_old"
ATTRIBUTES = {"superuser": "rolsuper", "inherit": "rolinherit", "createrole": "rolcreaterole",
              "createdb": "rolcreatedb", "login": "rolcanlogin", "replication": "rolreplication",
              "bypassrls": "rolbypassrls"}
# Their stored values are lists of identifiers
LISTS = ("search_path", "temp_tablespaces", "session_preload_libraries", "local_preload_libraries")
GRANTEE = "case grantee when 0 then 'public' else grantee::regrole::text end"
GRANT_OPTION = "case when is_grantable then ' with grant option' end"


def assignment(setting: str) -> str:
    key, _, value = setting.partition("=")
    if key not in LISTS:
        return f"{name(key)} = {text(value)}"
    items = [quoted.replace('""', '"') or plain for quoted, plain in re.findall(r'"((?:[^"]|"")*)"|([^\s,]+)', value)]
    return f"{name(key)} = {', '.join(map(text, items or ['']))}"


def role_statements(source: Source, role: Json) -> list[str]:
    """Returns the statements that give an existing role everything but its password."""
    quoted, oid = name(role["rolname"]), role["oid"]
    role = role | {"rolcanlogin": role["rolcanlogin"] or role["rolname"] in source.state.get("logins", [])}
    flags = " ".join(("" if role[column] else "no") + flag for flag, column in ATTRIBUTES.items())
    expiry = f"valid until {text(role['rolvaliduntil'])}" if role["rolvaliduntil"] else ""
    # Patroni logs in as postgres
    statements = [] if role["rolname"] == "postgres" else [
        f"alter role {quoted} {flags} connection limit {role['rolconnlimit']} {expiry}"]
    for group, member in role["groups"] or []:
        options = [f"{option} {member[f'{option}_option']}" for option in ("admin", "inherit", "set")
                   if f"{option}_option" in member]
        statements.append(f"grant {group} to {quoted} with {', '.join(options)}")
    statements += [f"alter role {quoted} set {assignment(setting)}" for setting in role["settings"] or []]
    if source.major >= 15:
        statements += source.main.column(
            f"select format('grant %s on parameter %I to %s%s', privilege_type, parname, {GRANTEE}, {GRANT_OPTION}) "
            f"from pg_parameter_acl, aclexplode(paracl) where grantee = {oid} order by 1")
    return statements


def read_roles(source: Source) -> list[Json]:
    return source.main.column(f"""select to_jsonb(role) from (select oid, rolname, rolpassword, rolconnlimit,
        rolvaliduntil, {", ".join(ATTRIBUTES.values())}, shobj_description(oid, 'pg_authid') as comment,
        (select setconfig from pg_db_role_setting where setrole = a.oid and setdatabase = 0) as settings,
        (select jsonb_agg(jsonb_build_array(roleid::regrole::text, to_jsonb(m)) order by roleid, admin_option)
         from pg_auth_members m where member = a.oid) as groups
        from pg_authid a where rolname !~ '^pg_' and rolname <> '{OWN}') role""")


def copy_roles(source: Source, target: Server, managed: set[str], parent: str = "") -> None:
    """New roles become members of `parent`. The credentials Secret has the passwords of the `managed` ones."""
    roles, existing = read_roles(source), target.roles()
    statements = [f"create role {name(role['rolname'])} {parent and f'in role {parent}'}"
                  for role in roles if role["rolname"] not in existing]
    for role in roles:
        statements += role_statements(source, role)
        if role["rolname"] not in managed:
            statements += [f"alter role {name(role['rolname'])} password {text(role['rolpassword'])}",
                           f"comment on role {name(role['rolname'])} is {text(role['comment'])}"]
    target.main.run(*statements)


def database_statements(source: Server, database: str) -> list[str]:
    quoted, row = name(database), f"pg_database d where datname = {text(database)}"
    statements: list[str] = source.main.value(f"""select array[
        format('alter database %I owner to %s', datname, datdba::regrole),
        format('alter database %I connection limit %s is_template %s', datname, datconnlimit, datistemplate::text),
        format('comment on database %I is %L', datname, shobj_description(oid, 'pg_database')),
        format('revoke all on database %I from public, %s', datname, datdba::regrole)] from {row}""")
    statements += source.main.column(
        f"select format('grant %s on database %I to %s%s', privilege_type, datname, {GRANTEE}, {GRANT_OPTION}) from "
        f"(select datname, coalesce(datacl, acldefault('d', datdba)) acl from {row}) d, aclexplode(acl) order by 1")
    for role, settings in source.main.rows(
            "select nullif(setrole, 0)::regrole::text, setconfig from pg_db_role_setting "
            f"where setdatabase = (select oid from {row}) order by 1"):
        scope = f"role {role} in database" if role else "database"
        statements += [f"alter {scope} {quoted} set {assignment(setting)}" for setting in settings]
    return statements


def fingerprints(source: Source) -> dict[str, str]:
    """Summarises the objects whose changes fire no event trigger."""
    objects = {f"the role {role['rolname']}": role_statements(source, role) for role in read_roles(source)}
    for oid, database in source.main.rows("select oid, datname from pg_database where datname !~ '^template[01]$'"):
        objects[f"the database {database}"] = [oid, *database_statements(source, database)]
    return {key: hashlib.sha256(repr(statements).encode()).hexdigest()[:16] for key, statements in objects.items()}


def locale(server: Server, database: str) -> str:
    """Returns the options of CREATE DATABASE that give the same encoding and sort order."""
    row, encoding = server.main.rows("select to_jsonb(d), pg_encoding_to_char(encoding) from pg_database d "
                                     f"where datname = {text(database)}")[0]
    options = {"encoding": encoding, "lc_collate": row["datcollate"], "lc_ctype": row["datctype"]}
    provider = {"i": "icu", "b": "builtin"}.get(row.get("datlocprovider"))
    if provider:
        options |= {"locale_provider": provider, f"{provider}_locale": row.get("datlocale") or row["daticulocale"]}
        options |= {"icu_rules": row["daticurules"]} if row.get("daticurules") else {}
    elif not re.match(r"C\b|POSIX", row["datcollate"]) and server[database].value("select 'B'::text < 'a'"):
        options["lc_collate"] = "C"  # musl, as in the Alpine images, ignores the locale's order
    return " ".join(f"{key} {text(value)}" for key, value in options.items())


def drop_database(target: Server, database: str) -> None:
    target.disconnect(database)
    if target.main.value(f"select datistemplate from pg_database where datname = {text(database)}"):
        target.main.run(f"alter database {name(database)} is_template false")
    target.main.run(f"drop database if exists {name(database)} with (force)")


def create_new(target: Server, options: str) -> None:
    for database in NEW, OLD:
        drop_database(target, database)
    target.main.run(f"create database {NEW} template template0 {options}")


def install_new(target: Server, database: str, statements: list[str]) -> None:
    """Replaces a database in one transaction, because Patroni cannot do without the database postgres."""
    for session in NEW, database:
        target.disconnect(session)
    swap = [f"alter database {NEW} rename to {name(database)}", *statements]
    if database in target.databases():
        swap[:0] = [f"select pg_terminate_backend(pid) from pg_stat_activity where datname = {text(database)}",
                    f"alter database {name(database)} rename to {OLD}"]
    while True:
        try:
            target.main.run(*swap)
            return drop_database(target, OLD)
        except psycopg2.errors.ObjectInUse:  # A session has started in between
            time.sleep(0.1)


def copy_database(source: Server, target: Server, database: str, options: list[str]) -> None:
    create_new(target, locale(source, database))
    transfer(source, target, (database, NEW), options)
    install_new(target, database, database_statements(source, database))
    log_tables(target[database])


def log_tables(session: Session) -> None:
    """Makes the unlogged tables logged. Patroni starts each server as a replica, so every restart would empty them."""
    query = f"select label from {RELATIONS} where {OWN_TABLE} and c.relpersistence = 'u'"
    remaining: list[str] = []
    # A table must follow those that it references
    while (tables := session.column(f"{query} order by 1")) != remaining:
        remaining = tables
        for table in tables:
            with suppress(psycopg2.errors.InvalidTableDefinition):
                session.run(f"alter table {table} set logged")


def copy_default_locale(source: Server, target: Server) -> None:
    """Gives later databases the source's locale. As in pg_upgrade, that is safe because the templates have no data."""
    create_new(target, locale(source, "template1"))
    source.disconnect("template1")  # A session there would block the source's CREATE DATABASE
    columns = target.main.value("select string_agg(attname, ', ') from pg_attribute where attrelid = "
                                "'pg_database'::regclass and attname ~ 'encoding|coll|ctype|loc|icu'")
    target.main.run(f"update pg_database set ({columns}) = (select {columns} from pg_database where datname = '{NEW}') "
                    "where datname in ('template0', 'template1')",
                    "update pg_database set datcollversion = null where datname = 'template0'")
    drop_database(target, NEW)
