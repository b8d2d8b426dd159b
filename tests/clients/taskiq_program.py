"""The tasks for `taskiq worker`, on taskiq-redis' own broker and result backend."""

import os

from taskiq import AsyncBroker
from taskiq_redis import RedisAsyncResultBackend, RedisStreamBroker

UNLUCKY = 13


async def square(number: int) -> int:
    os.write(1, b"ran %d\n" % number)
    if number == UNLUCKY:
        raise ValueError("unlucky")
    return number * number


def broker_of(url: str, queue: str) -> AsyncBroker:
    broker = RedisStreamBroker(url, queue_name=queue).with_result_backend(RedisAsyncResultBackend(url))
    broker.register_task(square, task_name="square")
    return broker


def worker_broker() -> AsyncBroker:
    return broker_of(os.environ["REDIS_URL"], os.environ["QUEUE"])
