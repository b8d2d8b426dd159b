"""Kills the leader of each shard in turn, under a program that is connected to a router."""

import itertools
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager

from conftest import Cluster, wait_until
from redis.crc import key_slot

SHARDS = 3
STEPS = 10
"""How far a program must get before each kill, and again while the node is down."""


def slot_map(cluster: Cluster, node: int = 0) -> list[list]:
    """A row for each shard: its first and last slot, and its leader."""
    return sorted(cluster.client(node, protocol=2).execute_command("CLUSTER", "SLOTS"))


def shard_of(rows: list[list], key: str) -> int:
    return next(shard for shard, row in enumerate(rows) if row[0] <= key_slot(key.encode()) <= row[1])


def key_on_each_shard(cluster: Cluster, prefix: str) -> list[str]:
    rows = slot_map(cluster)

    def key_on(shard: int) -> str:
        return next(key for number in itertools.count() if shard_of(rows, key := f"{prefix}:{number}") == shard)

    return [key_on(shard) for shard in range(SHARDS)]


@contextmanager
def killing_each_leader(cluster: Cluster, progress: Callable[[], int]) -> Iterator[Future]:
    """The program must go on until the future is done. `progress` counts what it has finished."""
    has_ended = threading.Event()

    def wait_for_progress() -> None:
        goal = progress() + STEPS
        wait_until(lambda: has_ended.is_set() or progress() >= goal)
        assert progress() >= goal, "the program ended before the last failover"

    def leader(shard: int, besides: int | None = None) -> int:
        def is_known() -> bool:
            rows = slot_map(cluster, 1 if besides == 0 else 0)
            found[:] = [cluster.ports.index(row[2][1]) for row in rows]
            return len(found) == SHARDS and found[shard] != besides

        found: list[int] = []
        wait_until(is_known)
        return found[shard]

    def kill_each() -> None:
        for shard in range(SHARDS):
            wait_for_progress()
            victim = leader(shard)
            cluster.kill(victim)
            try:
                leader(shard, besides=victim)
                wait_for_progress()
            finally:
                cluster.restart(victim)

    with ThreadPoolExecutor(1) as executor:
        killer = executor.submit(kill_each)
        try:
            yield killer
        finally:
            has_ended.set()
    killer.result()
