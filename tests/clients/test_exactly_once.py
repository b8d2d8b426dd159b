"""docs/examples/python/exactly_once.py gives each order one invoice."""

import json
import shlex
from collections import Counter
from pathlib import Path

import pytest
from conftest import Cluster, free_base_port, wait_until
from example_programs import EXAMPLES, running, stop, urls

PYTHON = EXAMPLES / "python"
DEFAULT_FAULTS = {
    *("lost-reply", "kill", "kill-all", "pause", "partition", "one-way-partition", "slow-network", "lost-disk"),
    *("rolling-restart", "kill-program"),
}
# The example, with work that lasts until the test lets it end.
SLOW_WORKER = """
import exactly_once, redis
def prepare_invoice(order):
    print("began", order["order_id"], flush=True)
    redis.from_url(exactly_once.URLS[0], socket_timeout=60).xread({exactly_once.STREAM + ":go": 0}, block=0)
    return {**order, "issued_by": "the slow worker"}
exactly_once.prepare_invoice = prepare_invoice
exactly_once.main()
"""
# Reads the invoices in bursts. Before each, it lowers the limit for a moment, so that their stream is full at any rate.
SLOW_READER = """
from exactly_once import INVOICES, URLS, FailoverRedis, redis, stop_on_signal
client, stop = FailoverRedis(URLS), stop_on_signal()
try:
    client.xgroup_create(INVOICES, "readers", 0, mkstream=True)
except redis.ResponseError as error:
    assert "BUSYGROUP" in str(error)
while not stop.wait(2):
    client.execute_command("XCFGSET", INVOICES, "FULL-ERROR", 1, "RETAIN-BYTES", 1)
    stop.wait(0.5)
    client.execute_command("XCFGSET", INVOICES, "RETAIN-BYTES", "1gb")
    for start in ("0", ">"):
        for _, invoices in client.xreadgroup("readers", "reader", {INVOICES: start}):
            if invoices:
                client.xack(INVOICES, "readers", *(entry_id for entry_id, _ in invoices))
"""


def test_a_slow_worker_and_a_repeated_order_add_no_invoice(shared_cluster: Cluster, key: str) -> None:
    client, invoices = shared_cluster.client(), f"{{{key}}}:invoices"
    variables = {"RIVERMARK_URLS": urls(*shared_cluster.ports), "STREAM": key, "CLAIM_IDLE_MS": "100"}
    client.xadd(key, {"order_id": "7"})
    with running(f"exec python3 -c {shlex.quote(SLOW_WORKER)}", PYTHON, **variables) as slow:
        slow.wait_for("began", 1)
        with running("exec python3 exactly_once.py", PYTHON, **variables) as quick:
            quick.wait_for("processed", 1)
            client.xadd(f"{key}:go", {"go": "on"})
            repeated = client.xadd(key, {"order_id": "7"})
            wait_until(lambda: client.xinfo_groups(key)[0]["last-delivered-id"] == repeated)
            wait_until(lambda: client.xpending(key, "workers")["pending"] == 0)
            stop(slow, quick)
            assert slow.orders("processed") + quick.orders("processed") == ["7"]
    [(_, invoice)] = client.xrange(invoices)
    assert invoice["issued_by"] != "the slow worker"
    assert client.get(f"{{{key}}}:count") == "1"
    assert client.ttl(f"{{{key}}}:done:7") > 0


@pytest.mark.timeout(660)
@pytest.mark.long
def test_chaos_finds_one_invoice_for_each_order(tmp_path: Path) -> None:
    """The two workers claim after a millisecond, so they often have the same order."""
    # Faults that are named come once each, however short the run. `partition` includes the one-way kind.
    faults = ",".join(sorted(DEFAULT_FAULTS - {"one-way-partition"}))
    command = ["rivermark", "chaos", "--shards", "3", "--duration", "1s", "--faults", faults]
    command += ["--feed", "orders", "--unique", "order_id", "--results", "{orders}:invoices:order_id"]
    command += ["--json", str(tmp_path / "report.json")]
    for name in ("one", "two"):
        command += ["--program", f"{name}=exec python3 exactly_once.py"]
    command += ["--program", f"reader=exec python3 -c {shlex.quote(SLOW_READER)}"]
    variables = {"RIVERMARK_CHAOS_PORT": str(free_base_port(4)), "CLAIM_IDLE_MS": "1"}
    with running(f"exec {shlex.join(command)}", PYTHON, **variables) as run:
        assert run.process.wait(600) == 0
        confirmed = Counter(run.orders("processed"))
        assert "is claimed again unless it is done: FULL" in run.output()
    report = json.loads((tmp_path / "report.json").read_text())
    assert {fault["fault"] for fault in report["faults"]} >= DEFAULT_FAULTS
    # With --unique a second invoice is a finding, and with --results a missing one.
    assert report["program"]["findings"] == []
    assert len(confirmed) > 100 and set(confirmed.values()) == {1}
    assert report["rivermark"]["values"] > 100
    assert [text.split(",")[0].split(";")[0] for text in report["program"]["not_checked"]] == [
        "events that the program dropped without sending them",
        "how long the program stalled",
    ]
