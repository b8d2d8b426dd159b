"""redis-py's RedisCluster keeps working while shards split and merge, with and without MOVED."""

import concurrent.futures
import subprocess
import threading
import time
from collections.abc import Callable, Iterator

import pytest
from conftest import BINARY, PATIENT, Cluster, run_cluster, set_redirects
from redis.cluster import RedisCluster

KEYS = 16


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    yield from run_cluster(Cluster, "rivermark-resharding-")


def reshard(cluster: Cluster, shards: int) -> None:
    address = f"127.0.0.1:{cluster.ports[0] + 2000}"
    command = [BINARY, "cluster", "reshard", str(shards), "--address", address, "--wait-seconds", "90"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def add(client: RedisCluster, keys: list[str], number: int) -> None:
    """The ids are explicit, so an XADD that is applied twice or out of order raises an error."""
    for key in keys:
        assert client.xadd(key, {"n": number}, id=f"{number}-0") == f"{number}-0"


def add_in_pipeline(client: RedisCluster, keys: list[str], number: int) -> None:
    with client.pipeline() as pipe:
        for key in keys:
            pipe.xadd(key, {"n": number}, id=f"{number}-0").xlen(key)
        assert pipe.execute() == [f"{number}-0", number] * len(keys)


def work(client: RedisCluster, keys: list[str], number: int) -> None:
    add(client, keys, number)
    for key in keys:
        if number == 1:
            client.xgroup_create(key, "workers", id="0")
        [(_, entries)] = client.xreadgroup("workers", "one", {key: ">"}, block=1000)
        assert [entry_id for entry_id, _ in entries] == [f"{number}-0"]
        assert client.xack(key, "workers", f"{number}-0") == 1


@pytest.mark.parametrize("redirects", ["no", "yes"], ids=["forwards", "redirects"])
def test_no_client_sees_an_error(cluster: Cluster, redirects: str, key: str) -> None:
    set_redirects(cluster, redirects)
    is_over = threading.Event()

    def repeat(one_round: Callable[[RedisCluster, list[str], int], None]) -> None:
        client = RedisCluster(host="127.0.0.1", port=cluster.ports[1], decode_responses=True, protocol=2, **PATIENT)
        keys, rounds = [f"{key}:{one_round.__name__}:{n}" for n in range(KEYS)], 0
        while not is_over.is_set():
            rounds += 1
            one_round(client, keys, rounds)
            time.sleep(0.02)
        assert rounds > 1
        assert [client.xlen(name) for name in keys] == [rounds] * KEYS

    with concurrent.futures.ThreadPoolExecutor() as pool:
        clients = [pool.submit(repeat, one_round) for one_round in (add, add_in_pipeline, work)]
        try:
            for shards in (8, 2):
                reshard(cluster, shards)
        finally:
            is_over.set()
        for finished in clients:
            finished.result()
    assert len(RedisCluster(host="127.0.0.1", port=cluster.ports[1], **PATIENT).nodes_manager.slots_cache) == 16384
