"""The generated database. While it has the role stead_closed, pg_hba.conf and the pooler reject its members.

That role's comment has the state of the import, so both survive a failover.
"""
import os
import shutil
from pathlib import Path

import import_catalog as catalog
from import_report import REQUEST, Retry, Unstarted, listed, size
from import_server import NOT_OF_EXTENSION, OWN, RELATIONS, Json, Server, name, use_programs, write_note
from import_source import Source

CLOSED = "stead_closed"
MEMBER_ROLES = ("replicator", "rewinder")
CREDENTIALS = Path("/credentials")
CONTENTS = f"""select label from {RELATIONS} where c.relkind in ('r', 'p', 'v', 'm', 'f') and {NOT_OF_EXTENSION}
    union all select oid::regproc::text from pg_proc p where oid >= 16384 and not exists (
        select from pg_depend where classid = 'pg_proc'::regclass and objid = p.oid and deptype in ('e', 'i'))
    union all select 'a large object' from pg_largeobject_metadata limit 1"""


def credential(key: str) -> str:
    return (CREDENTIALS / key).read_text().rstrip("\n")


def total_size(source: Server) -> int:
    return int(source.main.value("select sum(pg_database_size(oid)) from pg_database where datallowconn"))


class Target(Server):
    def __init__(self) -> None:
        # The database postgres is replaced
        super().__init__({"host": os.environ["PGHOST"], "user": "postgres", "dbname": "template1"})
        if self.main.value("select pg_is_in_recovery()"):
            raise Retry("waiting for a primary")
        use_programs(self.major)
        self.state: Json = self.note(CLOSED) or {}

    def is_closed(self) -> bool:
        """Returns whether this import has closed the database."""
        self.state = self.note(CLOSED) or {}
        return self.state.get("id") == REQUEST["ID"]

    def save(self, *statements: str, **changes: object) -> None:
        self.main.run(*statements, write_note(CLOSED, self.state | changes))
        self.state |= changes

    def check_vacant(self, source: Source) -> None:
        target, advice = REQUEST["NAME"], "import into a database with a new name"
        for database in [*self.databases(), "template1"]:
            if found := self[database].value(CONTENTS):
                raise Unstarted(f"{target} is not empty, because its database {database} has {found}: {advice}")
        self.disconnect("template1")
        if self.state and not self.is_closed():
            raise Unstarted(f"{target} is closed by an import whose Secret is lost: {advice}")
        shared = set(self.roles()) & set(source.roles()) - {"postgres", REQUEST["SECRET_username"] or self.username()}
        if shared:
            raise Unstarted(f"both servers have the roles {listed(sorted(shared))}: {advice}")
        if not self.main.value(f"select true from pg_hba_file_rules where '+{CLOSED}' = any(user_name)"):
            raise Unstarted(f"the pods of {target} have not restarted since an update of its scripts: {advice}")
        if (free := shutil.disk_usage("/data").free) < (needed := total_size(source)):
            raise Unstarted(f"it has {size(needed)}, but only {size(free)} is free for {os.uname().nodename}: free "
                            "some space on that node")

    def username(self) -> str:
        return credential("username")

    def close(self, source: Source) -> None:
        """Rejects all clients of an empty database."""
        adopted = {key.removeprefix("SECRET_"): value.rstrip("\n") for key, value in REQUEST.items()
                   if key.startswith("SECRET_") and value}
        if (any(credential(key) != value for key, value in adopted.items())
                or self.username() not in self.roles() or credential("database") not in self.databases()):
            raise Retry("waiting for the primary to apply the credentials Secret")
        self.check_vacant(source)
        roles = [role for role in self.roles() if role not in MEMBER_ROLES]
        self.save(f"create role {CLOSED} role {', '.join(map(name, roles))}", id=REQUEST["ID"],
                  earlier_roles=self.roles(), earlier_databases=self.databases())

    def confirm_closed(self, source: Source) -> None:
        """Ends the sessions that began earlier. If one has written in the meantime, its data stays."""
        # The pooler's sessions use the socket, and the scripts reconnect
        self.main.run("select pg_terminate_backend(pid, 5000) from pg_stat_activity where backend_type = "
                      f"'client backend' and pid <> pg_backend_pid() and application_name !~ '^({OWN}|Patroni)'")
        try:
            self.check_vacant(source)
        except Unstarted:
            self.open()
            raise
        self.save(is_vacant=True)

    def copy_roles(self, source: Source) -> None:
        catalog.copy_roles(source, self, {"postgres", self.username()}, CLOSED)

    def subscriptions(self) -> dict[str, str]:
        """Returns the import's subscription in each database."""
        return dict(self.main.rows("select datname, subname from pg_subscription join pg_database d "
                                   f"on d.oid = subdbid where subname ~ '^{OWN}_'"))

    def unsubscribe(self) -> None:
        for database, subscription in self.subscriptions().items():
            self[database].run(f"alter subscription {subscription} disable",
                               f"alter subscription {subscription} set (slot_name = none)",
                               f"drop subscription {subscription}", f"drop schema {OWN} cascade")

    def open(self) -> None:
        self.main.run(f"drop role {CLOSED}")

    def discard(self) -> None:
        """Deletes what the import has created. The databases that it may have replaced were empty."""
        for database in self.databases():
            if database not in self.state.get("databases", []):
                continue
            if database in self.state["earlier_databases"]:
                owner = self.username() if database == credential("database") else "postgres"
                catalog.create_new(self, f"owner {name(owner)}")
                catalog.install_new(self, database, [])
            else:
                catalog.drop_database(self, database)
        for database in catalog.NEW, catalog.OLD:
            catalog.drop_database(self, database)
        imported = [name(role) for role in self.roles()
                    if role in self.state.get("roles", []) and role not in self.state["earlier_roles"]]
        statements = [f"{verb} {role}" for verb in ("drop owned by", "drop role") for role in imported]
        if self.username() in self.state.get("roles", []):
            user = name(self.username())
            statements += [f"alter role {user} nosuperuser nocreaterole nocreatedb noreplication nobypassrls",
                           f"alter role {user} reset all"]
        self.main.run(*statements, "alter role postgres reset all", f"drop role {CLOSED}")

    def system_id(self) -> int:
        return int(self.main.value("select system_identifier from pg_control_system()"))
