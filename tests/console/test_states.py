"""What consumers lose, what is wrong with them, and what a restart of all nodes keeps of that."""

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from browser import Browser
from clients.conftest import BINARY, wait_until
from nodes import Nodes, add_user, fill
from redis import Redis
from selenium.webdriver import ActionChains
from selenium.webdriver.common.keys import Keys


def fail_if(nodes: Nodes, condition: str) -> int:
    command = [BINARY, "groups", "--address", nodes.url(), "--fail-if", condition]
    return subprocess.run(command, capture_output=True, timeout=60, check=False).returncode


def samples(nodes: Nodes, name: str) -> list[int]:
    lines = [line for node in range(3) for line in nodes.visitor(node).ask("metrics").text.splitlines()]
    return [int(line.split()[-1]) for line in lines if line.startswith(name + "{")]


def states(nodes: Nodes) -> dict[str, str]:
    return {row["group"]: row["state"] for row in nodes.visitor().ask("v1/groups").json.get("rows", [])}


def restart_all(nodes: Nodes, how: signal.Signals, while_down: Callable[[], None] = lambda: None) -> None:
    for pid in nodes.pids:
        os.kill(pid, how)
    for process in nodes.restarted:
        process.wait(60)
    wait_until(lambda: not any(map(nodes.is_running, range(3))))
    while_down()
    # A node answers only once it has found a majority.
    with ThreadPoolExecutor() as pool:
        list(pool.map(nodes.restart, range(3)))
    wait_until(lambda: all(nodes.visitor(node).ask("readyz").status == 200 for node in range(3)))


def test_lost_is_the_true_number_everywhere(page: Browser, start: Callable[..., Nodes]) -> None:
    nodes = start(3)
    nodes.restart_with({"metrics-streams": "*"})
    db = nodes.connect()
    db.xgroup_create("clicks", "slow", "$", mkstream=True)
    assert fail_if(nodes, "lost>0") == 0
    added, read = set(), set()

    def consume() -> bool:
        ids = [id for _, entries in db.xreadgroup("slow", "ann", {"clicks": ">"}, count=10) for id, _ in entries]
        read.update(ids)
        return bool(ids and db.xack("clicks", "slow", *ids))

    for _ in range(150):
        pipeline = db.pipeline(transaction=False)
        for number in range(20):
            pipeline.xadd("clicks", {"number": number}, maxlen=300, approximate=True)
        added.update(pipeline.execute())
        consume()
    while consume():
        pass
    lost = len(added - read)
    assert len(added) == 3000 and lost > 1000

    wait_until(lambda: nodes.visitor(1).ask("v1/groups").json["totals"]["lost"] == lost)
    [row] = nodes.visitor(2).ask("v1/groups").json["rows"]
    assert (row["state"], row["lost"], row["delivered"], row["acked"]) == ("losing", lost, len(read), len(read))
    wait_until(lambda: samples(nodes, "rivermark_group_lost_entries_total") == [lost])
    assert sum(samples(nodes, "rivermark_lost_entries")) == lost
    assert [fail_if(nodes, test) for test in [f"lost>={lost}", f"lost>{lost}", "state=losing"]] == [1, 0, 1]
    page.open(nodes.url("group?name=clicks&group=slow"))
    page.sees("Entries are removed before this group finishes them.", f", {lost:,} lost.")


def make_trouble(db: Redis) -> Callable[[], None]:
    """Sets up a group for each problem, and two whose policies handle theirs. Returns a moment of their work."""
    fill(db, "orders", 40, "billing", "leased", "paused")
    db.execute_command("XGROUP SETPOLICY orders leased ACKWAIT 3600000")
    db.execute_command("XGROUP SETPOLICY orders paused ACKWAIT 1000 PAUSE 3600000")
    for group in ["billing", "leased"]:
        db.xreadgroup(group, "dead", {"orders": ">"})
    [poison] = fill(db, "mails", 1, "sender")
    db.xreadgroup("sender", "ann", {"mails": ">"})
    db.xgroup_create("clicks", "analytics", "$", mkstream=True)

    def work() -> None:
        db.xreadgroup("billing", "alive", {"orders": ">"})
        db.xclaim("mails", "sender", "ann", 0, [poison])
        for number in range(4):
            db.xadd("clicks", {"number": number})
        for _, entries in db.xreadgroup("analytics", "ann", {"clicks": ">"}, count=2):
            db.xack("clicks", "analytics", *(id for id, _ in entries))

    return work


@pytest.mark.long
def test_problems_appear_within_a_minute_and_survive_a_restart(page: Browser, start: Callable[..., Nodes]) -> None:
    nodes = start(3)
    work, began = make_trouble(nodes.connect()), time.monotonic()
    # Nobody looks, so the nodes have only their own scans.
    while time.monotonic() < began + 58:
        work()
        time.sleep(0.2)
    page.open(nodes.url())
    assert page.texts("[data-label=State]")[:3] == ["stuck", "failing", "behind"], page.text()
    expected = {"billing": "stuck", "sender": "failing", "analytics": "behind", "leased": "ok", "paused": "ok"}
    assert states(nodes) == expected
    page.sees("1 consumer holds 40 entries", "Show the entries", "Add consumers")
    page.inspect("problems")

    nodes.kill(2)
    wait_until(lambda: work() or "Node 3" in "".join(page.texts("[data-label=Event]")))
    nodes.restart(2)
    while time.monotonic() < began + 85:
        work()
        time.sleep(0.2)
    series = "v1/series?stream=clicks&group=analytics"
    first = nodes.visitor().ask(series).json["points"][0]
    page.reset()
    restart_all(nodes, signal.SIGKILL)
    assert states(nodes) == expected
    assert nodes.visitor().ask(series).json["points"][0]["at"] == first["at"]
    page.open(nodes.url())
    assert "Node 3" in page.run("return document.querySelector('[data-key=\"Recent events\"]').textContent")

    page.click("Claim all")
    page.click("Allow changes")
    page.sees("dead holds 40 entries")
    page.inspect("claim")
    page.click("Claim 40 entries")
    page.sees("Claimed 40 entries for alive.")
    page.click("Remove dead")
    page.click("Remove the consumer")
    db = nodes.connect()
    assert [(one["name"], one["pending"]) for one in db.xinfo_consumers("orders", "billing")] == [("alive", 40)]
    wait_until(lambda: states(nodes)["billing"] == "ok")

    def delete_caches() -> None:
        for cache in nodes.data_dir.glob("data/**/cache"):
            shutil.rmtree(cache)

    restart_all(nodes, signal.SIGTERM, delete_caches)
    assert all(point["at"] > first["at"] for point in nodes.visitor().ask(series).json["points"])
    assert nodes.connect().xlen("orders") == 40


def test_all_entries_of_a_consumer_are_claimed_or_knowingly_dropped(page: Browser, nodes: Nodes, db: Redis) -> None:
    fill(db, "jobs", 260, "workers")
    for consumer, count in [("ann", 250), ("bob", 10)]:
        db.xreadgroup("workers", consumer, {"jobs": ">"}, count=count)
    page.open(nodes.url("group?name=jobs&group=workers"))
    page.click("Claim all")
    page.click("Allow changes")
    page.submit("New owner", "ann")
    page.sees("Enter the name of another consumer.")
    page.submit("New owner", "cat")
    page.sees("Claimed 250 entries for cat.")
    page.open(nodes.url("change?do=remove-consumer&name=jobs&group=workers&from=bob"))
    page.sees("10 pending entries are never delivered again")
    page.click("Remove the consumer")
    page.sees("Nothing was changed")
    page.submit("To confirm", "bob")
    assert db.xpending("jobs", "workers")["consumers"] == [{"name": "cat", "pending": 250}]


def test_charts_show_rates_to_those_who_may_see_them(page: Browser, nodes: Nodes, db: Redis) -> None:
    db.xgroup_create("orders", "billing", "$", mkstream=True)
    db.xadd("secret", {"item": "plan"})
    for _ in range(60):
        db.xadd("orders", {"item": "book"})
    db.xreadgroup("billing", "ann", {"orders": ">"}, count=40)
    db.xack("orders", "billing", *(id for id, _ in db.xrange("orders", count=20)))

    def totals() -> list[int]:
        page.open(nodes.url("group?name=orders&group=billing"))
        points = nodes.visitor().ask("v1/series?stream=orders&group=billing&range=week").json["points"]
        names = ["added_per_second", "delivered_per_second", "acked_per_second"]
        return [round(sum(point[name] * point["observed_ms"] / 1000 for point in points)) for name in names]

    wait_until(lambda: totals() == [60, 40, 20])
    page.click("Week")
    chart = page.driver.find_element("css selector", "[data-readout]")
    assert "in the last week" in chart.accessible_name
    ActionChains(page.driver).move_to_element(chart).perform()
    page.sees("Not recorded")
    page.run("document.querySelectorAll('[data-readout]')[1].focus()")
    page.press(Keys.END)
    assert page.texts("#readout .key b") == ["40"]
    page.press(Keys.ESCAPE)
    page.inspect("charts")

    add_user(db, "ann", "~orders +@read")
    ann = nodes.visitor().basic("ann")
    queries = ["stream=orders", "stream=secret", "stream=absent", "", "range=year", "group=billing"]
    assert [ann.ask(f"v1/series?{query}").status for query in queries] == [200, 403, 403, 403, 400, 400]
