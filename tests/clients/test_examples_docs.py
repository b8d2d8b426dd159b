"""Every code block of docs/programming/clients.md is run, or is an excerpt of a tested program.

Only the ports of the nodes are replaced, and the chaos run is shortened.
"""

import re
import textwrap
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
from conftest import NODES, ROOT, Cluster, free_base_port, wait_until
from example_programs import EXAMPLES, GUIDE, running, urls
from redis.sentinel import Sentinel

PYTHON = EXAMPLES / "python"
FIRST_PORT = 6379


def blocks(page: str) -> list[str]:
    return re.findall(r"^```\w*\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)


# A block that is added to a page fails here, until it has a test.
(
    CLUSTER_CLIENT,
    RETRY_LOOP,
    IDMP_COMMANDS,
    IDMP_CALL,
    WORKER_LOOP,
    FIRST_RUN,
    CHAOS_RUN,
    DELAYED_JOB,
    GAP,
    SENTINEL_CLIENT,
) = blocks(GUIDE)


def with_ports(block: str, cluster: Cluster) -> str:
    for node in range(NODES):
        block = re.sub(rf"\b{FIRST_PORT + node}\b", str(cluster.ports[node]), block)
    return block


@pytest.fixture
def client(shared_cluster: Cluster) -> Iterator[redis.Redis]:
    """A client, with the keys of the pages absent before and after the test."""
    client, keys = shared_cluster.client(0), ("orders", "payments")
    client.delete(*keys)
    yield client
    client.delete(*keys)


@pytest.mark.parametrize(
    ("block", "program"),
    [(RETRY_LOOP, "connection.py"), (IDMP_CALL, "producer.py"), (WORKER_LOOP, "worker.py"), (GAP, "subscriber.py")],
    ids=["retries", "idmp", "worker", "gap"],
)
def test_excerpts_match_their_programs(block: str, program: str) -> None:
    source = (PYTHON / program).read_text()
    assert any(textwrap.indent(block, " " * depth) in source for depth in (0, 4, 8))


def test_the_page_on_values(client: redis.Redis) -> None:
    transaction, excerpt, lock = blocks((ROOT / "docs/programming/values.md").read_text())
    assert textwrap.indent(excerpt, "    ") in (PYTHON / "exactly_once.py").read_text()
    lines = [line.partition("#")[0].split() for line in (transaction + lock).splitlines()]
    replies = client.pipeline(transaction=False)
    replies.response_callbacks = {}
    for line in lines:
        replies.execute_command(*line)
    assert replies.execute()[3:] == [["OK", 0], "OK", "OK", 1]


@pytest.mark.parametrize("block", [CLUSTER_CLIENT, SENTINEL_CLIENT], ids=["cluster", "sentinel"])
def test_a_snippet_that_runs_twice_adds_one_entry(block: str, shared_cluster: Cluster, client: redis.Redis) -> None:
    for _ in range(2):
        exec(with_ports(block, shared_cluster), {})
    assert client.xlen("orders") == 1


def test_the_users_for_sentinels(tmp_path: Path) -> None:
    logins = [{"username": "watcher", "password": "password"}, {"password": "password"}]
    cluster = Cluster(tmp_path, nodes=1)
    try:
        admin, address = cluster.client(0), ("127.0.0.1", cluster.ports[0])
        for command, login in zip(re.findall(r"`(ACL SETUSER .*?)`", GUIDE), logins, strict=True):
            admin.execute_command(*command.split())
            assert Sentinel([address], sentinel_kwargs=login).discover_master("mymaster") == address
    finally:
        cluster.stop()


def test_the_filter_of_the_page_on_work_queues(client: redis.Redis) -> None:
    [option] = re.findall(r"`(FILTER .*?)`", (ROOT / "docs/programming/work-queues.md").read_text())
    client.xgroup_create("orders", "some", mkstream=True)
    client.execute_command("XGROUP", "SETPOLICY", "orders", "some", "ACKWAIT", "1h", *option.split())
    entries = [{"type": "refund"}, {"type": "order.paid"}, {"type": "refunded"}, {"type": "order"}, {"kind": "refund"}]
    for fields in entries:
        client.xadd("orders", fields)
    [[_, delivered]] = client.xreadgroup("some", "worker", {"orders": ">"})
    assert [fields for _, fields in delivered] == entries[:2]


@pytest.mark.usefixtures("redis_cli")
def test_idmp_replies_as_the_comments_say(shared_cluster: Cluster, client: redis.Redis) -> None:
    with running(IDMP_COMMANDS.replace("redis-cli", f"redis-cli -p {shared_cluster.ports[0]}"), ROOT) as shell:
        assert shell.process.wait(60) == 0
        replies = shell.output().splitlines()
    ids, expected = (entry_id for entry_id, _ in client.xrange("payments")), []
    for comment in re.findall(r"# (.*)", IDMP_COMMANDS):
        expected.append(next(ids) if comment == "an id" else expected[-1] if comment == "the same id" else comment)
    assert replies == expected


def test_the_first_run(shared_cluster: Cluster, client: redis.Redis) -> None:
    with running(with_ports(FIRST_RUN, shared_cluster), PYTHON) as shell:
        shell.wait_for("processed", 3)
        assert sorted(shell.orders("processed")) == sorted(shell.orders("stored"))
    assert client.xlen("orders") == 3


def test_the_delayed_job(shared_cluster: Cluster, client: redis.Redis) -> None:
    with running(DELAYED_JOB, PYTHON, RIVERMARK_URLS=urls(*shared_cluster.ports)) as shell:
        shell.wait_for("processed", 1)
        assert shell.orders("processed") == re.findall(r"processed (\S+)", DELAYED_JOB)
        wait_until(lambda: client.xpending("orders", "workers")["pending"] == 0)
    [trim] = re.findall(r"`(XTRIM .*?)`", GUIDE)
    assert client.execute_command(*trim.split()) == 1


def test_the_chaos_run() -> None:
    command = CHAOS_RUN.replace("--unique", "--duration 3s --faults lost-reply,kill-program --unique")
    assert command != CHAOS_RUN
    with running(command, PYTHON, RIVERMARK_CHAOS_PORT=str(free_base_port())) as shell:
        assert shell.process.wait(240) == 0
        assert shell.orders("processed")
