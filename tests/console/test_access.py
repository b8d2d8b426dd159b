"""Who gets in, and who sees and changes what."""

import re
import ssl
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from browser import Browser
from clients.conftest import BINARY, wait_until
from nodes import PASSWORD, Nodes, Visitor, add_user, fill
from redis import Redis

ADD = "change?do=add&name=orders"
ENTRY = {"field": "card", "value": "4111-1111"}


def test_a_guest_learns_of_no_other_stream(page: Browser, nodes: Nodes, db: Redis) -> None:
    add_user(db, "guest", "%R~orders:* +@read +slowlog|get")
    db.config_set("slowlog-log-slower-than", 0)
    db.slowlog_reset()
    for stream, count in [("orders:eu", 2), ("secret", 7)]:
        ids = fill(db, stream, count, f"{stream}-readers")
        db.xclaim(stream, f"{stream}-readers", "ann", 0, ids, retrycount=9, force=True)
    db.keys("secret*")
    db.xread({"orders:eu": "0", "secret": "0"})
    page.open(nodes.url("login"))
    page.log_in("guest", PASSWORD)
    page.sees("with 1 group", "in 2 entries", "2 entries were delivered 5 times")
    assert "Users" not in page.texts("nav a")
    for tab in page.texts("nav a"):
        page.click(tab)
        page.sees("orders:eu")
        assert "secret" not in page.driver.page_source
        assert page.texts(".button, [name=do]") == []

    guest = nodes.visitor()
    token = guest.log_in("guest")
    guest.unlock(token)
    assert guest.ask("v1/streams?sort=entries&limit=1").json["rows"][0]["stream"] == "orders:eu"
    assert guest.ask("v1/groups?match=secret*").json["matched"] == 0
    paths = [f"v1/{route}?stream=secret" for route in ["streams", "groups", "entries"]]
    for view in ["stream?", "group?", f"stream?at={ids[0]}", f"value?at={ids[0]}", "change?do=trim", "change?do=add"]:
        paths.append(f"{view}&name=secret&group=secret-readers")

    def answers() -> list[tuple[int, str]]:
        return [(answer.status, answer.text.split("</header>")[-1]) for answer in map(guest.ask, paths)]

    hidden = answers()
    db.delete("secret")
    assert hidden == answers()
    for path in ["add", "add&name=orders:eu", "trim&name=orders:eu&from=%2B", "drain&node=1", "lead&shard=1&node=2"]:
        assert guest.ask(f"change?do={path}", ENTRY | {"token": token, "name": "orders:eu"}).status == 403
    assert (guest.ask("users").status, db.xlen("orders:eu")) == (403, 2)


def test_a_change_needs_the_unlock_the_token_and_the_same_origin(nodes: Nodes, db: Redis) -> None:
    add_user(db, "ann")
    ann = nodes.visitor()
    assert ann.ask(ADD, ENTRY).status == 403
    token = ann.log_in("ann")
    form = ENTRY | {"token": token}
    assert ann.ask("unlock", {"token": token, "password": "wrong"}).status == 401
    assert [db.acl_log(1)[0][part] for part in ["reason", "username"]] == ["auth", "ann"]
    locked = ann.ask(ADD, form)
    assert locked.status == 403 and "4111-1111" in locked.text
    ann.unlock(token)
    assert ann.ask(ADD, ENTRY).status == 403
    assert ann.ask(ADD, form, Origin="http://127.0.0.1:1").status == 403
    assert ann.ask(f"{ADD}&field=a&value=b&token={token}").status == 200
    assert not db.exists("orders")
    assert ann.ask(ADD, form).status == 200
    ann.ask("lock", form)
    assert (ann.ask(ADD, form).status, db.xlen("orders")) == (403, 1)
    log = Path(nodes.nodes[0]["log"]).read_text()
    assert re.search(r'user="ann" address="127.0.0.1:\d+" action="xadd" db=0 subject="orders" outcome="ok"', log)
    assert "4111-1111" not in log


@pytest.mark.parametrize("change", ["DELUSER bob", "SETUSER bob off", "SETUSER bob resetpass >other"])
def test_a_login_ends_when_its_user_changes(nodes: Nodes, db: Redis, change: str) -> None:
    add_user(db, "bob")
    bob = nodes.visitor()
    bob.log_in("bob")
    # Behind a proxy, nobody acts as `default`.
    assert bob.ask("v1/streams", Forwarded="for=unknown").status == 200
    db.execute_command("ACL", *change.split())
    assert bob.ask("v1/streams", Forwarded="for=unknown").status == 403


def test_without_a_password_a_foreign_name_gets_only_the_cluster(nodes: Nodes, db: Redis) -> None:
    fill(db, "payroll", 1)
    stranger = Visitor(nodes.visitor().port, {"Host": "rebound.invalid"})
    first = stranger.ask("")
    assert "The cluster is" in first.text and "payroll" not in first.text
    assert "default-src 'self'" in first.headers["Content-Security-Policy"]
    assert stranger.ask("login", {"user": "default"}).status == 403
    assert stranger.basic("default").ask("v1/streams", Host="rebound.invalid").status == 403
    wrong = stranger.basic("nobody").ask("v1/streams")
    assert wrong.status == 401 and "WWW-Authenticate" not in wrong.headers


def test_large_values_are_clipped_and_can_be_downloaded(nodes: Nodes, db: Redis) -> None:
    add_user(db, "ann")
    ann = nodes.visitor()
    form = {"token": ann.log_in("ann"), "field": "f"}
    ann.unlock(form["token"])
    value = "x" * (4_000_000 - len(f"token={form['token']}&field=f&value="))
    assert "larger than 4.0 MB" in ann.ask(ADD, form | {"value": value + "x"}).text
    assert ann.ask(ADD, form | {"value": value}).status == 200
    entry = db.xrange("orders")[0][0]
    assert len(ann.ask("stream?name=orders").body) < 10_000
    assert 65_536 < len(ann.ask(f"stream?name=orders&at={entry}").body) < 75_000
    download = ann.ask(f"value?name=orders&at={entry}")
    assert download.text == value and download.headers["Content-Disposition"].startswith("attachment")
    db.xgroup_create("orders", "g")
    for count, status in [(0, 400), (100, 200), (101, 400)]:
        assert ann.ask("change?do=send-again&name=orders&group=g" + "&id=1" * count).status == status


@contextmanager
def restarted(nodes: Nodes, *flags: str) -> Iterator[None]:
    def is_ready() -> bool:
        assert server.poll() is None
        with suppress(OSError):
            return nodes.visitor().ask("readyz").status == 200
        return False

    with subprocess.Popen([BINARY, "server", "--config", nodes.nodes[0]["config"], *flags]) as server:
        try:
            wait_until(is_ready)
            yield
        finally:
            server.kill()


def test_tls_and_the_settings(start: Callable[..., Nodes]) -> None:
    nodes = start(1, "--tls", "--shards", "1")
    authority = next(nodes.data_dir.rglob("ca.crt"))
    plain = nodes.visitor()
    secure = Visitor(plain.port, tls=ssl.create_default_context(cafile=authority))
    assert secure.ask("login", {}).headers["Set-Cookie"].endswith("HttpOnly; SameSite=Lax; Secure")
    assert plain.ask("streams").status == 200
    nodes.kill(0)
    nodes.dev.wait(60)
    with restarted(nodes, "--console", "read-only", "--console-open", "true"):
        assert plain.ask("streams", Forwarded="for=unknown").status == 200
        assert "change?" not in plain.ask("").text and plain.ask("unlock", {}).status == 403
    with restarted(nodes, "--console", "no"):
        assert [plain.ask(path).status for path in ["", "v1/streams", "v1/status", "metrics"]] == [403, 403, 200, 200]
    with restarted(nodes, "--port", "0"):
        assert [plain.ask(path).status for path in ["", "login", "v1/streams"]] == [200, 403, 403]
        with pytest.raises(OSError):
            secure.ask("streams")
        secure.tls.load_cert_chain(authority.with_name("client.crt"), authority.with_name("client.key"))
        assert secure.ask("streams").status == 200
