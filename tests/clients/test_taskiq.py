"""`taskiq worker` with taskiq-redis: tasks on a stream, results in strings, and redis-py's lock around XAUTOCLAIM."""

import asyncio
import itertools
from pathlib import Path

from conftest import Cluster, wait_until
from example_programs import running
from failovers import killing_each_leader, shard_of, slot_map
from taskiq import TaskiqResult
from taskiq_program import UNLUCKY, broker_of

WORKER = "exec python3 -m taskiq worker taskiq_program:worker_broker --workers 2 --log-level WARNING"
ABANDONED = 5


def lock_of(queue: str) -> str:
    return f"autoclaim:taskiq:{queue}"


def test_every_task_runs_once_and_has_its_result(shared_cluster: Cluster, router: int, key: str) -> None:
    """The worker takes its lock, claims and releases in one transaction. Here that spans two shards."""
    rows, client = slot_map(shared_cluster), shared_cluster.client(decode_responses=False)
    names = (f"{key}:{number}" for number in itertools.count())
    queue = next(name for name in names if shard_of(rows, name) != shard_of(rows, lock_of(name)))
    url = f"redis://127.0.0.1:{router}?socket_timeout=60&socket_connect_timeout=60"

    async def program() -> tuple[list[TaskiqResult], list[str]]:
        broker = broker_of(url, queue)
        task = broker.find_task("square")
        await broker.startup()
        sent = [await task.kiq(number) for number in range(ABANDONED)]
        # A worker got these an hour ago, and has crashed.
        [[_, entries]] = client.xreadgroup("taskiq", "crashed", {queue: ">"})
        client.xclaim(queue, "taskiq", "crashed", 0, [entry_id for entry_id, _ in entries], idle=3_600_000)
        with running(WORKER, Path(__file__).parent, REDIS_URL=url, QUEUE=queue) as worker:
            with killing_each_leader(shared_cluster, lambda: len(worker.orders("ran"))) as killer:
                while not killer.done():
                    sent.append(await task.kiq(len(sent)))
                    await asyncio.sleep(0.03)
            results = [await one.wait_result(timeout=60) for one in sent]
            wait_until(lambda: client.xpending(queue, "taskiq")["pending"] == 0)
            # taskiq replaces a process that dies, which would hide an error.
            assert "redis.exceptions" not in worker.output() and "is dead" not in worker.output()
            await broker.shutdown()
            return results, worker.orders("ran")

    results, runs = asyncio.run(program())
    assert sorted(map(int, runs)) == list(range(len(results)))
    assert [number for number, result in enumerate(results) if result.is_err] == [UNLUCKY]
    assert all(result.return_value == number**2 for number, result in enumerate(results) if number != UNLUCKY)
    wait_until(lambda: not client.exists(lock_of(queue)))
