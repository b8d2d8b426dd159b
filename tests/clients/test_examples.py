"""The programs in docs/examples do what their README says, also if the node that they use is killed."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime

from conftest import ROOT, Cluster, Disturbance, wait_until

EXAMPLES = ROOT / "docs/examples"
TASKS = [f"task {number}" for number in range(200)]
GROUP = "workers"


@contextmanager
def example(cluster: Cluster, name: str, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Runs an example against node 0, and kills it if it is still running at the end."""
    command = [sys.executable, "-B", str(EXAMPLES / name), *arguments]
    environment = {**os.environ, "REDIS_URL": f"redis://127.0.0.1:{cluster.ports[0]}"}
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:
        try:
            yield child
        finally:
            child.kill()


def test_the_producer_adds_each_line_once(cut_off: tuple[Cluster, Disturbance], key: str) -> None:
    cluster, disturbance = cut_off
    with example(cluster, "producer.py", key) as producer:
        producer.stdin.write("".join(f"{task}\n" for task in TASKS))
        producer.stdin.close()
        printed = [producer.stdout.readline().strip()]
        disturbance.strike()
        printed += producer.stdout.read().split()
        assert producer.wait() == 0
    entries = cluster.client(1).xrange(key)
    assert [job["task"] for _, job in entries] == TASKS
    assert [entry_id for entry_id, _ in entries] == printed


def test_the_worker_runs_new_and_abandoned_jobs(cut_off: tuple[Cluster, Disturbance], key: str) -> None:
    cluster, disturbance = cut_off
    client = cluster.client(1)
    for task in TASKS:
        client.xadd(key, {"task": task})
    client.xgroup_create(key, GROUP, id="0")
    client.xreadgroup(GROUP, "dead worker", {key: ">"}, count=25)

    def is_drained() -> bool:
        [group] = client.xinfo_groups(key)
        return (group["lag"], group["pending"]) == (0, 0)

    with example(cluster, "worker.py", key, "--claim-after-ms", "500") as worker:
        printed = worker.stdout.readline()
        disturbance.strike()
        wait_until(is_drained)
        assert worker.poll() is None
        worker.kill()
        printed += worker.stdout.read()
    assert sorted(printed.splitlines()) == sorted(f"done: {task}" for task in TASKS)


def test_delayed_jobs_reach_the_worker_once_they_are_due(cut_off: tuple[Cluster, Disturbance], key: str) -> None:
    cluster, disturbance = cut_off
    client = cluster.client(1)

    def schedule(seconds: str, task: str) -> None:
        with example(cluster, "delayed_job.py", key, "schedule", seconds, task) as scheduler:
            assert scheduler.wait() == 0

    schedule("3600", "in an hour")
    schedule("0", "now")
    with example(cluster, "delayed_job.py", key, "dispatch"), example(cluster, "worker.py", key) as worker:
        assert worker.stdout.readline() == "done: now\n"
        disturbance.strike()
        schedule("2", "soon")
        assert worker.stdout.readline() == "done: soon\n"
        wait_until(lambda: client.xlen(f"{key}:delayed") == 1)

    assert [job["task"] for _, job in client.xrange(f"{key}:delayed")] == ["in an hour"]
    dispatched = client.xrange(key)
    assert [job["task"] for _, job in dispatched] == ["now", "soon"]
    # An id is the cluster's time of the XADD, which can lag behind the clock on a busy machine.
    entry_id, job = dispatched[1]
    assert int(entry_id.split("-")[0]) / 1000 > datetime.fromisoformat(job["run_at"]).timestamp() - 1.5
