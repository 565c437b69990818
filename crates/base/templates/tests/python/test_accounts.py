import accounts
import held_users
import psycopg2
import pytest
from accounts import MARK, Account
from fakes import write
from owners import Owners


@pytest.fixture
def mount(tmp_path):
    """Updates the volume of a Secret with these users and passwords, and returns its new directory."""
    def mount(**passwords):
        directory = tmp_path / f"..{len(list(tmp_path.iterdir()))}"
        for user, password in passwords.items():
            write(directory / f"user.{user}.access", "read blog" if user == "analytics" else "write blog")
            write(directory / f"user.{user}.password", password)
        (tmp_path / "..data").unlink(missing_ok=True)
        (tmp_path / "..data").symlink_to(directory)
        return directory
    return mount


@pytest.fixture
def added(monkeypatch):
    """Records the users that are added. The user `bad` fails."""
    def add(_, account):
        users.append(account.user)
        if account.user == "bad":
            raise psycopg2.Error("no way\nLINE 1: password 'hash'")

    users = []
    monkeypatch.setattr(accounts, "add", add)
    for name in "isolate", "renew_grants", "comment_of":
        monkeypatch.setattr(accounts, name, lambda *_: None)
    return users


def locked(database):
    return [statement.split('"')[1] for statement in database.statements if "nologin" in statement]


def test_owner_comes_before_other_writers_and_readers(mount):
    found = accounts.read(mount(analytics="a", author="b", blog="c\n", removed=""))
    assert [(one.user, one.password) for one in found] == [("blog", "c"), ("author", "b"), ("analytics", "a")]


@pytest.mark.parametrize("comments, owners, expected", [
    ([], ["app"], None),
    ([f"{MARK}read blog"], ["app"], None),
    ([""], ["app"], "exists already"),
    ([f"{MARK}write blog"], ["app"], "write access to blog, which cannot change"),
    ([], [], "blog does not exist"),
])
def test_only_a_new_role_or_one_with_the_same_access_is_used(database, comments, owners, expected):
    database.results = {"pg_roles": comments, "pg_database": owners}
    reason = accounts.obstacle(database, Account("analytics", "read", "blog"))
    assert expected in reason if expected else reason is None


@pytest.mark.usefixtures("added")
def test_users_without_a_password_in_the_secret_are_locked(database, mount):
    database.results = {"rolcanlogin": ["blog", "removed", "restored"]}
    accounts.Reconciler().lead(database, mount(blog="a", removed=""))
    assert locked(database) == ["removed", "restored"]
    assert "pg_terminate_backend" in database.statements[-1]


def test_replaced_version_of_the_secret_locks_no_user(database, mount):
    database.results = {"rolcanlogin": ["blog"]}
    deleted = mount()
    mount(blog="a")
    accounts.Reconciler().lead(database, deleted)
    assert not locked(database)


def test_failed_user_is_retried_alone_and_reported_once(database, mount, added, clock, capsys):
    database.results = {"rolcanlogin": []}
    reconciler, secret = accounts.Reconciler(), mount(bad="a", good="b")
    for seconds in 0, 1, accounts.RETRY_DELAY:
        clock.sleep(seconds)
        reconciler.lead(database, secret)
    assert added == ["bad", "good", "bad"]
    assert capsys.readouterr().err == "cannot apply bad: no way\n"
    assert accounts.refusal() == "cannot apply the user bad: no way"
    reconciler.lead(database, mount(good="b"))
    assert not accounts.refusal()


def test_users_are_held_until_the_removed_ones_are_locked(database, mount):
    secret = mount(blog="a", removed="", postgres="")
    held_users.hold(secret)
    for logins, expected in ([1], ["blog", "blog", "removed", "removed"]), ([], []):
        database.results = {"rolcanlogin": logins}
        held_users.release(database, secret)
        assert held_users.RULES.read_text().split('"')[1::2] == expected
    assert "pg_reload_conf" in database.statements[-1]


@pytest.mark.parametrize("found, is_reverted", [(["right"], False), ([], False), (["wrong"], True), ([None], True)])
def test_changed_password_of_an_owner_is_reverted(database, found, is_reverted):
    database.results = {"pg_auth_members": [("app", "right")], "select rolpassword": found}
    owners = Owners()
    owners.record(database)
    owners.revert(database)
    assert ('alter role "app" password \'right\'' in database.statements) == is_reverted


def test_promoted_server_applies_the_secret_again(database, mount, added):
    database.results = {"rolcanlogin": []}
    reconciler, secret = accounts.Reconciler(), mount(blog="a")
    for step in reconciler.lead, reconciler.lead, reconciler.follow, reconciler.lead:
        step(database, secret)
    assert added == ["blog", "blog"]
