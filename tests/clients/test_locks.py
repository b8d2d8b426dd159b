"""redis-py's `Lock`, which sends Lua scripts to release and to extend."""

import asyncio
import inspect
import itertools
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import pytest
import redis
import redis.asyncio
from conftest import PATIENT, Cluster
from failovers import key_on_each_shard, killing_each_leader
from redis.exceptions import LockNotOwnedError

Client = redis.Redis | redis.asyncio.Redis
CLIENTS = {"sync": redis.Redis, "asyncio": redis.asyncio.Redis}
HOUR = 3600


async def result(value: Any) -> Any:  # noqa: ANN401
    """Lets one function drive both clients."""
    return await value if inspect.isawaitable(value) else value


def run(kind: str, port: int, program: Callable[[Client], Awaitable[None]], protocol: int = 2) -> None:
    async def main() -> None:
        client = CLIENTS[kind](host="127.0.0.1", port=port, protocol=protocol, **PATIENT)
        try:
            await program(client)
        finally:
            await result(client.aclose() if kind == "asyncio" else client.close())

    asyncio.run(main())


@pytest.mark.parametrize("kind", CLIENTS)
def test_only_its_owner_extends_and_releases_a_lock(
    shared_cluster: Cluster, kind: str, protocol: int, key: str
) -> None:
    observer = shared_cluster.client(1)

    def hours_left() -> int:
        return round(observer.ttl(key) / HOUR)

    async def program(client: Client) -> None:
        owner, rival = client.lock(key, timeout=HOUR), client.lock(key, timeout=5 * HOUR)
        assert await result(owner.acquire(blocking=False)) and hours_left() == 1
        assert not await result(rival.acquire(blocking=False))
        assert await result(owner.extend(2 * HOUR)) and hours_left() == 3
        assert await result(owner.extend(2 * HOUR, replace_ttl=True)) and hours_left() == 2
        assert await result(owner.reacquire()) and hours_left() == 1

        # The lock runs out, and its former owner does not know.
        assert await result(owner.extend(0.05, replace_ttl=True))
        assert await result(rival.acquire(blocking_timeout=60))
        for attempt in (lambda: owner.extend(HOUR), owner.reacquire, owner.release):
            with pytest.raises(LockNotOwnedError):
                await result(attempt())
        assert await result(rival.owned()) and hours_left() == 5
        await result(rival.release())
        assert not observer.exists(key)

    run(kind, shared_cluster.ports[0], program, protocol)


def test_a_lock_has_one_holder_while_leaders_die(shared_cluster: Cluster, router: int, key: str) -> None:
    """Holders read a counter and write it back, so two at a time would lose an increment."""
    names, increments = key_on_each_shard(shared_cluster, key), []

    def contend(kind: str, killer: Future) -> None:
        async def program(client: Client) -> None:
            for name in itertools.takewhile(lambda _: not killer.done(), itertools.cycle(names)):
                lock = client.lock(name, timeout=HOUR, sleep=0.01, blocking_timeout=60)
                assert await result(lock.acquire())
                count = int(await result(client.get(f"{name}:count")) or 0)
                await result(lock.extend(HOUR))
                await asyncio.sleep(0.02)
                await result(lock.reacquire())
                await result(client.set(f"{name}:count", count + 1))
                await result(lock.release())
                increments.append(name)

        run(kind, router, program)

    with killing_each_leader(shared_cluster, lambda: len(increments)) as killer, ThreadPoolExecutor(4) as threads:
        # There are more contenders than locks.
        list(threads.map(contend, [*CLIENTS] * 2, itertools.repeat(killer)))
    client = shared_cluster.client()
    assert [int(client.get(f"{name}:count")) for name in names] == [increments.count(name) for name in names]
    assert not client.exists(*names)
