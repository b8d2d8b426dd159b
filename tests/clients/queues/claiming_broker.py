"""taskiq's broker, changed to look for idle tasks after every read. The original does so only after one with tasks."""

import asyncio
from collections.abc import AsyncIterator

import redis.asyncio
from conftest import PATIENT, RETRIES
from redis.asyncio.retry import Retry
from redis.backoff import ConstantBackoff
from taskiq import AckableMessage
from taskiq_redis import RedisStreamBroker


class ClaimingBroker(RedisStreamBroker):
    is_stopping = False

    def __init__(self, url: str, queue: str) -> None:
        retry = Retry(ConstantBackoff(0.1), RETRIES)
        super().__init__(url, queue_name=queue, xread_block=200, idle_timeout=1000, retry=retry, **PATIENT)

    async def listen(self) -> AsyncIterator[AckableMessage]:
        queue, group, consumer = self.queue_name, self.consumer_group_name, self.consumer_name
        async with redis.asyncio.Redis(connection_pool=self.connection_pool) as client:
            while not self.is_stopping:
                fetched = await client.xreadgroup(group, consumer, {queue: ">"}, block=self.block, count=self.count)
                _, abandoned, _ = await client.xautoclaim(queue, group, consumer, self.idle_timeout)
                for entry_id, fields in (fetched[0][1] if fetched else []) + abandoned:
                    yield AckableMessage(data=fields[b"data"], ack=self._ack_generator(entry_id, queue))


async def stop(brokers: list[ClaimingBroker], receivers: list[asyncio.Task]) -> None:
    """Cancelling is not enough: redis-py loses a cancellation that meets a timeout, and taskiq awaits the read."""
    for broker in brokers:
        broker.is_stopping = True
    for receiver in receivers:
        receiver.cancel()
    await asyncio.gather(*receivers, return_exceptions=True)
    for broker in brokers:
        await broker.shutdown()
