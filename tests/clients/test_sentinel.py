"""redis-py's Sentinel client, with the nodes as its sentinels."""

import asyncio
from functools import partial

import redis.asyncio.sentinel
from conftest import PATIENT, Cluster, Disturbance, wait_until
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

ENTRIES = 20


def addresses(cluster: Cluster) -> list[tuple[str, int]]:
    return [("127.0.0.1", port) for port in cluster.ports]


def try_to_add(master: redis.Redis, key: str, number: int) -> bool:
    """redis-py asks the sentinels again for the next command, but not for its own retries of this one."""
    try:
        master.xadd(key, {"number": number}, idmpauto="producer")
    except redis.ConnectionError:
        return False
    return True


def test_a_producer_goes_on_when_its_master_is_killed(shared_cluster: Cluster, protocol: int, key: str) -> None:
    options = {"protocol": protocol, "retry": Retry(NoBackoff(), 0), **PATIENT}
    sentinel = Sentinel(addresses(shared_cluster), min_other_sentinels=2, sentinel_kwargs=options)
    options = {**options, "decode_responses": True}
    master = sentinel.master_for("mymaster", **options)
    old_port = master.info("server")["tcp_port"]
    disturbance = Disturbance(shared_cluster, "kill -9", victim=shared_cluster.ports.index(old_port))
    try:
        for number in range(ENTRIES):
            if number == ENTRIES // 2:
                disturbance.strike()
            wait_until(partial(try_to_add, master, key, number))
        assert master.info("server")["tcp_port"] != old_port
        # Without replicas, redis-py reads from the master.
        entries = sentinel.slave_for("mymaster", **options).xrange(key)
        assert [int(fields["number"]) for _, fields in entries] == list(range(ENTRIES))
    finally:
        disturbance.mend()


def test_the_client_for_asyncio_finds_a_master(shared_cluster: Cluster, key: str) -> None:
    async def program() -> int:
        sentinel = redis.asyncio.sentinel.Sentinel(addresses(shared_cluster), **PATIENT)
        async with sentinel.master_for("mymaster") as master:
            await master.xadd(key, {"field": "value"})
            return await master.xlen(key)

    assert asyncio.run(program()) == 1
