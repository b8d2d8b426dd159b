"""Searching the entries of a stream: in the page, through the JSON route, and with `rivermark peek`."""

import json
import subprocess
import time
from collections.abc import Callable
from urllib.parse import urlencode

import pytest
from browser import Browser
from clients.conftest import BINARY, wait_until
from nodes import Nodes, Visitor, add_user
from redis import Redis

FIRST_ORDER = 9007199254740000
CUSTOMERS = ["Ann Lee", "Bo Chen", "Carla Díaz", "Dev Patel", "Eve Novak"]


def add_orders(db: Redis, count: int) -> list[str]:
    start = int(time.time() * 1000) - count * 1000
    pipeline = db.pipeline(transaction=False)
    for number in range(count):
        items = [{"sku": f"BK-{number % 97:03}", "price": 9.5 + number % 40}]
        order = {"order": {"id": FIRST_ORDER + number, "customer": CUSTOMERS[number % 5], "items": items}}
        fields = {"status": "paid" if number % 10 else "unpaid", "region": "eu-west", "payload": json.dumps(order)}
        pipeline.xadd("orders", fields, id=start + number * 1000)
    return pipeline.execute()


def search(visitor: Visitor, **query: object) -> dict:
    answer = visitor.ask(f"v1/search?{urlencode(query)}")
    assert answer.status == 200, answer.text
    return answer.json


def test_an_order_is_found_by_text_by_field_and_by_path(page: Browser, nodes: Nodes, db: Redis) -> None:
    ids = add_orders(db, 1_200)
    page.open(nodes.url("stream?name=orders"))
    page.inspect("stream-orders")
    page.submit("Any value contains", " 9007199254741000 ")
    page.sees("1 match", "Search complete: 1,200 entries searched")
    assert (page.texts("[data-label=Id]"), page.texts("mark")) == ([ids[1000]], ["9007199254741000"])
    page.type("Any value contains", "")
    # As floats, this id and the two next to it are equal.
    page.submit("Field or JSON path", "payload.order.id = 9007199254741000")
    assert page.texts("[data-label=Id]") == [ids[1000]]
    page.submit("Field or JSON path", "status = unpaid and $.order.customer = Ann Lee")
    page.sees("quotes around a value with spaces")
    page.inspect("search-error")
    page.submit("Field or JSON path", "status = unpaid and $.order.customer = 'Ann Lee'")
    page.sees("50 matches so far", "Searched 500 of 1,200 entries")
    page.inspect("search")
    page.click("Search older entries")
    page.click("Search older entries")
    page.sees("120 matches", "Search complete: 1,200 entries searched")
    assert page.texts("[data-label=Id]") == ids[190::-10]
    page.type("From an id", ids[100])
    page.submit("To an id", ids[120])
    assert page.texts("[data-label=Id]") == [ids[120], ids[110], ids[100]]
    page.submit("To an id", "20260209")
    page.sees("Did you mean")
    page.type("To an id", "")
    page.submit("Field or JSON path", "status = aid")
    page.sees("No entry matches.")


def test_a_match_is_shown_as_text_wherever_it_is(page: Browser, nodes: Nodes, db: Redis) -> None:
    markup = "<img src=x onerror=alert(1)>"
    db.xadd("logs", {f"f{number}": number for number in range(30)} | {markup: "x" * 5000 + markup + "y" * 5000})
    page.open(nodes.url("search?name=logs"))
    page.submit("Any value contains", markup)
    assert (page.texts("mark"), page.texts("main img")) == ([markup], [])


def test_a_search_needs_xrange_on_the_stream(nodes: Nodes, db: Redis) -> None:
    add_orders(db, 3)
    add_user(db, "reader", "~orders +xrange")
    add_user(db, "counter", "~orders +xinfo|stream")
    add_user(db, "stranger", "~other +@all")
    for node in range(3):
        assert len(search(nodes.visitor(node).basic("reader"), stream="orders", contains="EU-west")["entries"]) == 3
        for user, status in [("counter", 403), ("stranger", 404)]:
            assert nodes.visitor(node).basic(user).ask("v1/search?stream=orders&contains=eu").status == status


@pytest.mark.long
def test_a_long_search_goes_on_through_cold_history(page: Browser, start: Callable[..., Nodes]) -> None:
    nodes = start(1, "--shards", "1")
    db, visitor = nodes.connect(), nodes.visitor()
    db.config_set("history-memory", "16mb")
    # Seven conditions each look at 5,000 numbers of every entry, which takes several steps.
    values = [json.dumps({"n": number % 100, "list": [1] * 5_000 + [2]}) for number in range(600)]
    ids = [db.xadd("big", {"p": value, "padding": "x" * 40_000}) for value in values]
    slow = " and ".join(["p.list[*] = 2"] * 7 + ["p.n = 7"])
    wait_until(lambda: db.info("history")["history_cold_bytes"] > 20_000_000)
    misses = db.info("history")["history_cache_misses"]

    first = search(visitor, stream="big", where=slow, order="oldest")
    assert 0 < first["searched"] < 600 and first["searched"] + first["remaining"] == 600
    assert (first["searched_to"], first["cursor"]) == tuple(ids[first["searched"] - 1 :][:2])
    page.open(nodes.url(f"search?{urlencode({'name': 'big', 'where': slow})}"))
    page.sees("6 matches", "Search complete: 600 entries searched")
    assert page.texts("[data-label=Id]") == ids[507::-100]
    assert db.info("history")["history_cache_misses"] > misses

    peek = [BINARY, "peek", "big", "--address", nodes.nodes[0]["http_address"], "--format", "json", "-n", "2"]
    printed = subprocess.run([*peek, "--where", slow], check=True, capture_output=True, timeout=120).stdout
    assert [json.loads(line)["id"] for line in printed.splitlines()] == [ids[407], ids[507]]
