"""Keys, values, channels and delayed entries."""

from urllib.parse import quote

import pytest
from browser import Browser
from nodes import Nodes, add_user
from redis import Redis, ResponseError
from test_views import unlock

MARKUP = "<img src=x onerror=alert(1)>"


def test_each_type_is_shown_and_its_text_stays_text(page: Browser, nodes: Nodes, db: Redis) -> None:
    long = MARKUP + "x" * 300
    db.set(f"string{long}", long, ex=7300)
    db.hset(f"hash{long}", long, long)
    db.sadd(f"set{long}", long)
    db.zadd(f"zset{long}", {long: 1.5})
    db.rpush(f"list{long}", long, *range(1, 60))
    page.open(nodes.url("keys"))
    page.inspect("keys")
    for kind, phrase in [("string", "in 2"), ("hash", "Fields"), ("set", "never"), ("zset", "1.5"), ("list", "60")]:
        page.click("Keys")
        page.click(kind + MARKUP)
        page.sees(phrase)
        assert long in page.texts("section")[0] and page.texts("main img") == []
        page.inspect(kind)
    page.click("Next")
    assert page.texts("[data-label=Value]") == [str(number) for number in range(50, 60)]


def test_a_library_of_functions_is_shown_as_text(page: Browser, nodes: Nodes, db: Redis) -> None:
    db.function_load(f"#!lua name=shop\nredis.register_function('greet', function() return '{MARKUP}' end)")
    try:
        page.open(nodes.url("functions"))
        page.sees("shop", "Functions: greet", MARKUP)
        assert page.texts("main img") == []
        page.inspect("functions")
    finally:
        db.function_delete("shop")


def test_a_pattern_is_followed_through_many_keys(page: Browser, nodes: Nodes, db: Redis) -> None:
    pipeline = db.pipeline(transaction=False)
    for number in range(30_000):
        pipeline.set(f"{{one}}{number}", "worker-7")
    pipeline.execute()
    page.open(nodes.url("keys"))
    page.submit("Name", "*2999?")
    page.until(lambda: sorted(page.texts("[data-label=Key]")) == [f"{{one}}{n}" for n in range(29_990, 30_000)])
    page.submit("Name", "ne}12345")
    page.until(lambda: page.texts("[data-label=Key]") == ["{one}12345"])
    page.open(nodes.url("stream?name={one}5"))
    page.sees("worker-7")


def test_keys_values_and_channels_need_their_permissions(nodes: Nodes, db: Redis) -> None:
    db.set("ann:lock", "secret")
    db.hset("ann:hash", "field", "open")
    db.hset("bob:hash", "field", "secret")
    add_user(db, "ann", "~ann:* &ann:* +scan +type +hgetall +pubsub")
    add_user(db, "bob", "~* +get")
    ann, bob = (nodes.visitor().basic(name) for name in ["ann", "bob"])
    rows = sorted((row["key"], row["length"], row["bytes"], row["ttl_ms"]) for row in ann.ask("v1/keys").json["rows"])
    assert rows == [("ann:hash", 1, None, None), ("ann:lock", None, None, None)]
    assert [ann.ask(f"v1/value?key={key}").status for key in ["ann:hash", "ann:lock", "bob:hash"]] == [200, 403, 404]
    assert [bob.ask(f"v1/{path}").status for path in ["keys", "channels", "value?key=ann:lock"]] == [403, 403, 200]
    with db.pubsub() as subscriber:
        subscriber.subscribe("ann:news", "bob:news")
        assert subscriber.get_message(timeout=30)
        assert [row["name"] for row in ann.ask("v1/channels").json["rows"]] == ["ann:news"]


def test_a_queue_is_shown_and_deleted(page: Browser, nodes: Nodes, db: Redis) -> None:
    queue = f"mail{MARKUP}"
    db.rpush(queue, *['{"to":"ann","tries":[1]}'] * 438)
    db.eval("return redis.call('LPOP', KEYS[1])", 1, queue)
    page.open(nodes.url(""))
    page.sees("Waiting in queues", "437", queue)
    page.click("All queues")
    page.submit("Name", "ail<")
    assert page.texts("[data-label=Waiting]") == ["437"] and page.texts("main img") == []
    page.inspect("queues")
    page.click(queue)
    page.sees("Working.", "437 jobs are waiting", "Longest wait", "last job taken", "Next jobs")
    assert page.texts("td pre")[0].startswith('{\n  "to": "ann",\n') and page.texts("main img") == []
    page.inspect("queue")
    unlock(page, nodes, f"key?name={quote(queue)}")
    page.click("Delete the value")
    page.sees("with 437 items")
    page.inspect("delete-value")
    page.submit("To confirm", queue)
    page.sees("Deleted the value.")
    assert not db.exists(queue)


def test_a_librarys_queue_has_one_row_and_a_page_with_its_jobs(page: Browser, nodes: Nodes, db: Redis) -> None:
    db.hset("bull:{mail}:meta", "paused", 1)
    db.lpush("bull:{mail}:wait", "first", "second")
    db.zadd("bull:{mail}:prioritized", {"third": 2**32})
    db.zadd("bull:{mail}:failed", {"broken": 1})
    db.hset("bull:{mail}:first", "name", "welcome")
    page.open(nodes.url("failed"))
    page.sees("Queues with failed jobs")
    assert "No entry keeps failing" not in page.text()
    assert [page.texts(f"[data-label={label}]") for label in ["State", "Waiting", "Failed"]] == [
        ["paused"],
        ["3"],
        ["1"],
    ]
    page.click("bull:{mail}:wait")
    page.sees("Queue of BullMQ", "Paused.")
    assert page.texts("[data-label=Job]") == ["first", "second", "third"]
    page.inspect("library-queue")
    page.click("first")
    page.sees("welcome")


def test_queues_and_scripts_need_their_permissions(nodes: Nodes, db: Redis) -> None:
    for key in ["ann:jobs", "bob:jobs"]:
        db.rpush(key, *range(100))
    sha1 = db.script_load("return 'secret'")
    add_user(db, "ann", "~ann:* +llen +slowlog")
    add_user(db, "bob", "~* +get")
    ann, bob = (nodes.visitor().basic(name) for name in ["ann", "bob"])
    listing = ann.ask("v1/queues").json
    assert [row["key"] for row in listing["rows"]] == ["ann:jobs"] and listing["totals"]["length"] == 100
    assert bob.ask("v1/queues").json["rows"] == []
    assert [ann.ask(f"v1/series?queue={key}").status for key in ["ann:jobs", "bob:jobs"]] == [200, 403]
    assert ann.ask("v1/preview?do=delete-value&name=ann:jobs").status == 403
    browsing = nodes.visitor()
    browsing.log_in("ann")
    refused = browsing.ask(f"script?sha1={sha1}")
    assert refused.status == 403 and "secret" not in refused.text


def test_an_aborted_script_links_to_its_source(page: Browser, nodes: Nodes, db: Redis) -> None:
    with pytest.raises(ResponseError):
        db.eval(f"-- {'x' * 200} {MARKUP}\nwhile true do end", 1, "report")
    try:
        page.open(nodes.url("slow"))
        page.sees("Scripts aborted", "script-timeout-ms", "report")
        page.inspect("aborted")
        page.click("Source")
        page.sees(MARKUP, "while true do end")
        assert page.texts("main img") == []
        page.inspect("script")
    finally:
        for node in range(3):
            nodes.connect(node).config_resetstat()


def test_channels_count_the_subscribers_of_all_nodes(page: Browser, nodes: Nodes) -> None:
    with nodes.connect(1).pubsub() as one, nodes.connect(2).pubsub() as other:
        one.subscribe(MARKUP)
        other.subscribe(MARKUP)
        other.psubscribe("news:*")
        page.open(nodes.url("channels"))
        page.until(lambda: page.texts("td") == [MARKUP, "channel", "2", "news:*", "pattern", "1"])
        page.inspect("channels")


def test_a_delayed_entry_is_listed_and_cancelled(page: Browser, nodes: Nodes, db: Redis) -> None:
    db.xgroup_create("mail", "g", mkstream=True)
    db.execute_command("XCFGSET", "mail", "DELAY-FIELD", "at")
    first, second = (db.xadd("mail", {"at": delay, MARKUP: MARKUP}) for delay in ["+1h", "+2h"])
    unlock(page, nodes, "stream?name=mail")
    page.click("Show the delayed entries")
    page.sees(MARKUP, second)
    page.inspect("delayed")
    page.find(f"[value='{first}']").click()
    page.click("Cancel the selected")
    page.sees("This cancels 1 delayed entry.")
    page.find("[type=checkbox]").click()
    page.leave_by(page.find("main form button").click)
    assert [entry for entry, _ in db.execute_command("XRANGE", "mail", "-", "+", "DELAYED")] == [second]
