"""faststream[redis]: subscribers of streams, with and without groups, channels, and requests with replies."""

import asyncio
import collections
import contextlib

import redis.exceptions
from conftest import PATIENT, Cluster
from failovers import killing_each_leader
from faststream import AckPolicy
from faststream.redis import RedisBroker, RedisStreamMessage, StreamSub


def broker_of(cluster, node):
    return RedisBroker(f"redis://127.0.0.1:{cluster.ports[node]}", logger=None, **PATIENT)


def is_all_acked(cluster: Cluster, key: str) -> bool:
    return cluster.client(1).xpending(key, "workers")["pending"] == 0


async def until(condition):
    for _ in range(900):
        if condition():
            return
        await asyncio.sleep(0.1)
    raise AssertionError("waited in vain")


def test_a_group_claims_what_failed(cut_off, key):
    """One subscriber takes new entries and, by XREADGROUP CLAIM, those whose handler failed or whose reply was lost."""
    cluster, disturbance = cut_off
    jobs, done, failed = 150, collections.Counter(), set()

    async def program():
        consumer, producer = broker_of(cluster, 0), broker_of(cluster, 1)
        subscription = StreamSub(
            key, group="workers", consumer="alice", claim_min_idle_time=1500, polling_interval=200
        )

        @consumer.subscriber(stream=subscription, ack_policy=AckPolicy.NACK_ON_ERROR)
        async def handle(job: int):
            if job % 25 == 0 and job not in failed:
                failed.add(job)
                raise RuntimeError("the first try fails")
            done[job] += 1

        async with consumer, producer:
            await consumer.start()
            for job in range(jobs):
                if job == jobs // 2:
                    disturbance.strike()
                await producer.publish(job, stream=key)
            await until(lambda: len(done) == jobs and is_all_acked(cluster, key))

    asyncio.run(program())
    assert sorted(done) == list(range(jobs)) and len(failed) == jobs // 25
    assert sum(done.values()) <= jobs + 20, "at most one read was delivered twice"
    assert cluster.client(1).xpending(key, "workers")["pending"] == 0


def test_batches_without_a_group(cut_off, key):
    """A subscriber that remembers the last id it saw misses nothing and sees nothing twice."""
    cluster, disturbance = cut_off
    seen = []

    async def program():
        consumer, producer = broker_of(cluster, 0), broker_of(cluster, 1)
        subscription = StreamSub(key, batch=True, max_records=10, last_id="0-0", polling_interval=200)

        @consumer.subscriber(stream=subscription)
        async def handle(batch: list[int]):
            seen.extend(batch)

        async with consumer, producer:
            await consumer.start()
            for number in range(120):
                if number == 60:
                    disturbance.strike()
                await producer.publish(number, stream=key, maxlen=1000)
            await until(lambda: len(seen) >= 120)

    asyncio.run(program())
    assert seen == list(range(120))


def test_a_second_consumer_takes_over_by_autoclaim(disturbed, key):
    cluster, disturbance = disturbed
    taken = []

    async def program():
        client = cluster.client(1, decode_responses=False)
        client.xgroup_create(key, "workers", id="0", mkstream=True)
        broker = broker_of(cluster, 0)
        subscription = StreamSub(key, group="workers", consumer="bob", min_idle_time=500, polling_interval=100)

        @broker.subscriber(stream=subscription)
        async def handle(number: int, message: RedisStreamMessage):
            taken.append(number)

        async with broker:
            for number in range(20):
                await broker.publish(number, stream=key)
            crashed = client.xreadgroup("workers", "alice", {key: ">"}, count=20)
            assert len(crashed[0][1]) == 20
            disturbance.strike()
            await broker.start()
            await until(lambda: len(taken) >= 20 and is_all_acked(cluster, key))

    asyncio.run(program())
    # Not in order: a scan that begins just before the entries have been idle for long enough continues with
    # the later ones.
    assert sorted(taken) == list(range(20))
    assert cluster.client(1).xpending(key, "workers")["pending"] == 0


def test_one_entry_at_a_time(disturbed, key):
    """`get_one`, for programs that fetch entries when they have time."""
    cluster, disturbance = disturbed

    async def program():
        broker = broker_of(cluster, 0)
        subscriber = broker.subscriber(stream=StreamSub(key, last_id="0-0"))
        async with broker:
            await subscriber.start()
            await broker.publish("one", stream=key, headers={"source": "test"})
            disturbance.strike()
            await broker.publish("two", stream=key)
            first, second = await subscriber.get_one(timeout=30), await subscriber.get_one(timeout=30)
            assert (await first.decode(), first.headers["source"]) == ("one", "test")
            assert await second.decode() == "two"
            assert await subscriber.get_one(timeout=0.2) is None

    asyncio.run(program())


def test_a_channel_reaches_a_subscriber_on_another_node(shared_cluster, key):
    heard = []

    async def program():
        listener, speaker = broker_of(shared_cluster, 0), broker_of(shared_cluster, 1)

        @listener.subscriber(channel=key)
        async def handle(number: int):
            heard.append(number)

        async with listener, speaker:
            await listener.start()
            await until(lambda: shared_cluster.client(2).pubsub_numsub(key) == [(key, 1)])
            for number in range(20):
                assert await speaker.publish(number, channel=key) == 1
            await until(lambda: len(heard) >= 20)

    asyncio.run(program())
    assert heard == list(range(20))


def test_requests_get_their_replies_while_leaders_die(shared_cluster, router, key):
    """A request is an entry of a stream, and its reply comes on a channel."""
    answered = []

    async def program():
        server, client = (RedisBroker(f"redis://127.0.0.1:{router}", logger=None, **PATIENT) for _ in range(2))

        # A request whose reply could not be published stays pending, until it is claimed.
        subscription = StreamSub(key, group="workers", consumer="alice", claim_min_idle_time=1500, polling_interval=200)

        @server.subscriber(stream=subscription)
        async def square(number: int) -> int:
            return number * number

        async def ask(timeout):
            number = len(answered)
            reply = await client.request(number, stream=key, timeout=timeout)
            assert await reply.decode() == number * number
            answered.append(number)

        async with server, client:
            await server.start()
            for _ in range(20):
                await ask(timeout=60)
            with killing_each_leader(shared_cluster, lambda: len(answered)) as killer:
                while not killer.done():
                    # Messages are not stored, so a reply is lost with the node that carries it. Its caller asks again.
                    with contextlib.suppress(TimeoutError, redis.exceptions.ConnectionError):
                        await ask(timeout=2)
                    await asyncio.sleep(0.02)
            await until(lambda: is_all_acked(shared_cluster, key))

    asyncio.run(program())
