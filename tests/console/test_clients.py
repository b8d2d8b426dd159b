"""The connections and the resources of all nodes."""

import os
import re
import socket
from collections.abc import Callable
from pathlib import Path

from browser import Browser
from clients.conftest import PATIENT, wait_until
from nodes import PASSWORD, Nodes, add_user, fill
from redis import Redis


def blocked_reader(nodes: Nodes, node: int, name: str) -> socket.socket:
    reader = socket.create_connection(("127.0.0.1", nodes.ports[node]), timeout=60)
    for line in [f"CLIENT SETNAME {name}", "CLIENT SETINFO LIB-NAME go-redis", "CLIENT SETINFO LIB-VER 9.7.0"]:
        reader.sendall(f"{line}\r\n".encode())
        assert reader.recv(100) == b"+OK\r\n"
    reader.sendall(b"XREAD BLOCK 0 STREAMS orders $\r\n")
    return reader


def test_a_connection_to_another_node_is_found_and_closed(page: Browser, nodes: Nodes, db: Redis) -> None:
    add_user(db, "shop")
    options = {"client_name": "checkout", "username": "shop", "password": PASSWORD, **PATIENT}
    producers = [Redis(port=port, **options) for port in nodes.ports]
    for producer in producers:
        fill(producer, f"orders:{producer.client_id()}:{id(producer)}", 40)
    with blocked_reader(nodes, 2, "billing-<b>1") as doomed, blocked_reader(nodes, 1, "billing-2") as other:
        page.open(nodes.url())
        page.click("Clients")
        page.sees("2 blocked in a read", "checkout", "redis-py", "go-redis 9.7.0")
        page.inspect("clients")
        page.click("Only blocked")
        assert sorted(page.texts("[data-label=Node]")) == ["2", "3"]
        page.submit("Address, name", "BILLING-<")
        assert page.texts("[data-label=Client]") == [f"billing-<b>1 127.0.0.1:{doomed.getsockname()[1]}"]
        assert page.texts("[data-label='Last command']") == ["XREAD blocked"]
        page.click("Close")
        page.click("Allow changes")
        page.inspect("close")
        page.click("Close the connection")
        page.sees("Closed the connection.", "CLIENT KILL ID")
        assert doomed.recv(100) == b""
        page.driver.refresh()
        page.sees("already closed")
        db.xadd("orders", {"item": "book"})
        assert b"book" in other.recv(1000)


def test_listing_and_closing_need_their_commands(nodes: Nodes, db: Redis) -> None:
    for user, rules in [("reader", "+@read"), ("watcher", "+client|list"), ("admin", "+client|list +client|kill")]:
        add_user(db, user, f"~* {rules}")
    assert nodes.visitor().basic("reader").ask("v1/clients").status == 403
    with blocked_reader(nodes, 1, "worker"):
        api = nodes.visitor().basic("watcher")
        wait_until(lambda: api.ask("v1/clients?contains=worker&blocked").json["matched"] == 1)
        [row] = api.ask("v1/clients?contains=worker&node=2").json["rows"]
        [line] = [line for line in nodes.connect(1).client_list() if line["name"] == "worker"]
        assert [str(row[key]) for key in ["id", "address", "user", "last_command"]] == [
            line[key] for key in ["id", "addr", "user", "cmd"]
        ]
        assert api.ask("v1/clients?contains=worker&node=1").json["rows"] == []
        close = f"change?do=close&node=2&id={row['id']}&address="
        for user, address, listed, closed in [
            ("reader", row["address"], 403, 403),
            ("watcher", row["address"], 200, 403),
            ("admin", "127.0.0.1:1", 200, 200),
        ]:
            visitor = nodes.visitor()
            token = visitor.log_in(user)
            visitor.unlock(token)
            view = visitor.ask("clients")
            assert (view.status, "do=close" in view.text) == (listed, user == "admin")
            assert visitor.ask(close + address, {"token": token}).status == closed
        assert api.ask("v1/clients?contains=worker").json["matched"] == 1


def test_nodes_show_their_resources_until_they_stop(page: Browser, start: Callable[..., Nodes]) -> None:
    nodes = start(3)
    db, visitor = nodes.connect(), nodes.visitor()
    nodes.connect(1).config_set("maxmemory", 50_000_000)

    def usage() -> dict:
        return visitor.ask("v1/status").json["nodes"][1]["usage"] or {}

    def is_busy() -> bool:
        for _ in range(100):
            db.xadd("orders", {"item": "x" * 1000}, maxlen=1000)
        return usage().get("cpu_millicores", 0) > 0 and usage()["stored_bytes"] > 100_000

    wait_until(is_busy)
    resident = int(re.findall(r"VmRSS:\s+(\d+)", Path(f"/proc/{nodes.pids[1]}/status").read_text())[0]) * 1024
    reported = usage()
    assert resident / 2 < reported["memory_resident_bytes"] < min(resident * 2, reported["memory_limit_bytes"])
    assert 0 < reported["cpu_limit_millicores"] <= os.cpu_count() * 1000
    page.open(nodes.url())
    page.sees("of 50 MB")
    page.until(lambda: len(page.texts(":is([data-label=CPU], [data-label=Memory], [data-label=Disk]) .meter")) == 9)
    page.inspect("resources")

    nodes.kill(1)
    page.until(lambda: page.texts("[data-label=Memory]")[1] == "\N{EN DASH}")
    assert visitor.ask("v1/clients").json["gaps"] == [{"node": 2, "reason": "node 2 is unreachable"}]
    page.click("Clients")
    page.sees("Some connections are missing here.")
