"""What people do with the page while all nodes run."""

import subprocess

from browser import Browser
from clients.conftest import program_path
from nodes import PASSWORD, Nodes, add_user, fill
from redis import Redis


def unlock(page: Browser, nodes: Nodes, path: str) -> None:
    page.open(nodes.url("unlock"))
    page.click("Allow changes")
    page.open(nodes.url(path))


def test_a_new_user_adds_an_entry_and_another_tab_shows_it(page: Browser, nodes: Nodes, db: Redis) -> None:
    page.open(nodes.url(node=1))
    page.sees("The cluster is healthy.", "No streams yet")
    page.inspect("empty")
    watching = page.driver.current_window_handle
    page.driver.switch_to.new_window("tab")
    page.open(nodes.url())
    page.click("Add an entry")
    page.click("Allow changes")
    page.type("Field 1", "item")
    page.type("Value 1", "\ntwo\nlines")
    page.click("More fields")
    page.inspect("add")
    page.type("Field 6", "größe")
    page.click("Add the entry")
    page.sees("Enter a stream name.")
    page.submit("Stream", "greetings")
    page.sees("Added the entry")
    page.driver.refresh()
    page.sees("Added the entry")
    assert [fields for _, fields in db.xrange("greetings")] == [{"item": "\ntwo\nlines", "größe": ""}]
    page.driver.close()
    page.driver.switch_to.window(watching)
    page.sees("Busiest streams", "greetings")


def test_a_phone_finds_the_stopped_group_and_watches_it_catch_up(page: Browser, nodes: Nodes, db: Redis) -> None:
    fill(db, "orders", 12_400, "billing")
    db.xgroup_create("orders", "shipping", "$")
    fill(db, "payments", 30)
    fill(db, "audit", 4)
    page.open(nodes.url())
    page.sees("1 group has stopped reading")
    page.inspect("cluster")
    page.click("Groups")
    page.inspect("groups")
    page.screen(360, "dark")
    page.click("billing")
    page.sees("Group of orders", "Stopped since", " local)", "12,400 entries in the backlog, none lost")

    def work() -> bool:
        db.xreadgroup("billing", "worker-1", {"orders": ">"}, count=10, noack=True)
        return "done in" in page.text()

    page.until(work)
    db.xreadgroup("billing", "worker-1", {"orders": ">"}, noack=True)
    page.sees("Up to date.")


def test_a_failed_entry_is_sent_again_once_despite_two_clicks(page: Browser, nodes: Nodes, db: Redis) -> None:
    fields = {"order": '{"id":9007199254740993123,"total":1.10}', "note": "n" * 300}
    poison = db.xadd("orders", fields)
    db.xgroup_create("orders", "billing", "$")
    db.xclaim("orders", "billing", "worker-1", 0, [poison], retrycount=9, force=True)
    add_user(db, "operator")
    page.open(nodes.url("login?next=failed"))
    page.inspect("login")
    page.log_in("operator", PASSWORD)
    page.sees("billing of orders", "9007199254740993123")
    assert page.texts("[data-label=Deliveries]") == ["9"]
    page.inspect("failed")
    page.find("[type=checkbox]").click()
    page.click("Send again")
    page.submit("Password for operator", PASSWORD)
    page.sees("1 entry is delivered under a new id", "Send 1 entry again")
    # A browser may drop the first of two quick submissions, so both are sent for certain.
    statuses = page.run("""
        const form = document.querySelector('main form');
        const send = () => fetch(form.action, {method: 'POST', body: new URLSearchParams(new FormData(form))});
        return (await Promise.all([send(), send()])).map(response => response.status)""")
    assert statuses == [200, 200]
    page.click("Send 1 entry again")
    page.sees("None of the selected entries is still pending")
    assert [found for _, found in db.xrange("orders", f"({poison}")] == [fields]
    assert db.xpending("orders", "billing")["pending"] == 0
    page.open(nodes.url(f"stream?name=orders&at={poison}"))
    page.sees('"id": 9007199254740993123,\n  "total": 1.10')
    page.inspect("entry")
    page.click("Hex")
    page.sees("7b 22 69 64")


def test_the_trim_preview_warns_of_unread_entries(page: Browser, nodes: Nodes, db: Redis) -> None:
    ids = fill(db, "orders", 4_100, "billing", "shipping", "audit")
    for group in ["billing", "shipping", "audit"]:
        db.xreadgroup(group, "worker", {"orders": ">"}, count=60, noack=group != "audit")
    unlock(page, nodes, "stream?name=orders")
    page.click("Trim")
    page.submit("Keep entries", "yesterday")
    page.sees("is neither an id")
    page.submit("Keep entries", ids[4_060])
    page.sees("deletes 4,060 entries", "60 entries stay pending, but cannot")
    assert page.text().count("4,000 undelivered entries are never delivered") == 3
    page.inspect("trim")
    page.type("Keep entries", ids[0])
    assert "To confirm" not in page.text()
    page.click("Trim only what all groups have read")
    page.submit("To confirm", "order")
    page.sees("Nothing was changed")
    assert db.xlen("orders") == 4_100
    page.submit("To confirm", "orders")
    page.sees("Trimmed 60 entries.", "XTRIM orders MINID")
    page.open(nodes.url(f"stream?name=orders&at={ids[0]}"))
    page.sees("trimmed or deleted", ids[60])

    page.open(nodes.url("change?do=trim&name=orders&from=%2B"))
    late = db.xadd("orders", {"after": "the preview"})
    page.submit("To confirm", "orders")
    assert [found for found, _ in db.xrange("orders")] == [late]
    page.click("Cluster")
    page.sees("3 groups are losing entries", "4,040 entries")


def test_an_entry_a_group_and_a_stream_are_deleted(page: Browser, nodes: Nodes, db: Redis) -> None:
    fill(db, "orders", 3, "billing")
    packed = db.xadd("orders", {"order": b"\x81\xa2id\x2a"})
    unlock(page, nodes, f"stream?name=orders&at={packed}")
    page.sees('"id": 42', "of msgpack")
    page.click("Delete")
    page.sees("permanently deletes 1 entry", "billing")
    page.find("[type=checkbox]").click()
    page.leave_by(page.find("main form button").click)
    page.sees("Deleted 1 entry.")
    page.open(nodes.url("group?name=orders&group=billing"))
    page.click("Delete the group")
    page.sees("3 undelivered entries are never delivered")
    page.submit("To confirm", "billing")
    page.click("Back")
    page.click("Delete the stream")
    page.sees("3 entries and 0 groups")
    page.inspect("delete")
    page.submit("To confirm", "orders")
    page.sees("Deleted the stream.", "DEL orders")
    assert not db.exists("orders")


def test_a_group_is_changed_without_the_script(page: Browser, nodes: Nodes, db: Redis) -> None:
    ids = fill(db, "jobs", 10, "workers")
    db.xreadgroup("workers", "ann", {"jobs": ">"}, count=3)
    unlock(page, nodes, "group?name=jobs&group=workers")
    page.inspect("group")
    page.emulate("setScriptExecutionDisabled", value=True)

    def choose(entry: str, action: str) -> None:
        page.open(nodes.url("group?name=jobs&group=workers"))
        page.find(f"[value='{entry}']").click()
        page.click(action)

    choose(ids[0], "Release")
    page.click("Release 1 entry")
    choose(ids[1], "Hand to")
    page.submit("Consumer", "bob")
    page.sees("Handed 1 entry over.")
    choose(ids[2], "Acknowledge")
    page.find("[type=checkbox]").click()
    page.click("Acknowledge 1 entry")
    assert [entry["consumer"] for entry in db.xpending_range("jobs", "workers", "-", "+", 9)] == ["", "bob"]
    page.click("Back")
    page.click("Move the group")
    page.submit("Deliver entries", "0")
    page.sees("3 entries are redelivered")
    page.submit("Deliver entries", ids[8])
    page.sees("5 entries are skipped")
    page.submit("To confirm", "workers")
    assert [found for found, _ in db.xreadgroup("workers", "ann", {"jobs": ">"})[0][1]] == ids[8:]


def test_users_text_stays_text(page: Browser, nodes: Nodes, db: Redis) -> None:
    program_path("redis-cli")
    markup = "<img src=x onerror=alert(1)>"
    name = markup.encode() + b"\"'&db=1#\n\xff$(echo)"
    entry = db.xadd(name, {markup: markup, "binary": b"\0\xff"})
    db.xgroup_create(name, markup, "$")
    db.xclaim(name, markup, markup, 0, [entry], force=True, justid=True)
    unlock(page, nodes, "streams")
    page.click(markup)
    page.sees(markup + "\"'&db=1#\\n\\xff", "hex 00 ff")
    page.inspect("stream")
    page.click(markup)
    assert page.texts("main img") == []
    page.find("button", "Select all").click()
    page.click("Send again")
    page.click("Send 1 entry again")
    assert db.xlen(name) == 2
    db.delete(name)
    subprocess.run(["sh", "-ec", page.texts("pre")[0]], check=True, timeout=60)
    assert db.xlen(name) == 1


def test_lists_filter_sort_and_page(page: Browser, nodes: Nodes, db: Redis) -> None:
    for number in range(60):
        fill(db, f"orders[{number:02}]", number + 1)
    page.open(nodes.url("streams"))
    page.click("Entries")
    page.click("Next")
    assert page.texts("[data-label=Entries]") == [str(count) for count in range(10, 0, -1)]
    page.inspect("streams")
    page.submit("Name contains", " s[59 ")
    assert page.texts("[data-label=Stream]") == ["orders[59]"]
    page.type("Name contains", "half typed")
    db.xadd("orders[59]", {"one": "more"})
    page.sees("61 entries")
    assert page.run("return document.activeElement.value") == "half typed"

    page.click("orders[59]")
    page.run("scrollTo(0, 1000)")
    burst = db.pipeline()
    for number in range(120):
        burst.xadd("orders[59]", {"burst": number})
    burst.execute()
    page.find("button", "120 new").click()
    page.sees("burst 119", "100 more entries")
    page.click("Older entries")
    assert len(page.texts("tbody tr")) == 12


def test_slow_commands_and_users_of_all_nodes(page: Browser, nodes: Nodes, db: Redis) -> None:
    other = nodes.connect(2)
    other.config_set("slowlog-log-slower-than", 0)
    other.xadd("orders", {"item": "book"})
    add_user(db, "ann", "~orders:* +@read")
    nodes.visitor(2).basic("mallory").ask("v1/streams")
    page.open(nodes.url("slow"))
    page.sees("p99", "XADD")
    page.inspect("slow")
    page.click("Users")
    page.sees("~orders:*", "mallory")
    assert "#" not in page.text()
    page.inspect("users")
