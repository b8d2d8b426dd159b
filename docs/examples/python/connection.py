"""A redis-py client that sends a command to the next node when one fails, and what else the programs share."""

import itertools
import logging
import os
import signal
import threading
import time

import redis
from redis.exceptions import AuthenticationError, ClusterDownError, OutOfMemoryError, TryAgainError

URLS = (os.getenv("RIVERMARK_URLS") or os.getenv("REDIS_URL") or "redis://127.0.0.1:6379").split(",")
STREAM = os.getenv("STREAM", "orders")
# Longer than an election and than the worker's BLOCK, which take about a second each.
TIMEOUT_SECONDS = 3
# Shorter than stream-idmp-duration (100 s), so that a repeated XADD is still recognized.
RETRY_SECONDS = 60


def is_transient(error: redis.RedisError) -> bool:
    # redis-py makes LOADING a ConnectionError, but a wrong password too.
    if isinstance(error, AuthenticationError):
        return False
    unavailable = (redis.ConnectionError, redis.TimeoutError, ClusterDownError, TryAgainError, OutOfMemoryError)
    return isinstance(error, unavailable) or str(error).startswith(("TIMEOUT", "UNBLOCKED", "FULL"))


class FailoverRedis(redis.Redis):
    """A failed command may have been applied, so send only those that are safe to repeat. Pipelines are not retried."""

    def __init__(self, urls: list[str]) -> None:
        options = {"socket_timeout": TIMEOUT_SECONDS, "socket_connect_timeout": TIMEOUT_SECONDS}
        self.pools = itertools.cycle(redis.ConnectionPool.from_url(u, decode_responses=True, **options) for u in urls)
        super().__init__(connection_pool=next(self.pools))

    def execute_command(self, *args: object, **options: object) -> object:
        deadline = time.monotonic() + RETRY_SECONDS
        while True:
            try:
                return super().execute_command(*args, **options)
            except redis.RedisError as error:
                if not is_transient(error) or time.monotonic() > deadline:
                    raise
                logging.warning("trying the next node: %s", error)
            self.connection_pool = next(self.pools)
            time.sleep(0.1)


def stop_on_signal() -> threading.Event:
    """An event that SIGTERM and Ctrl-C set, so that the program can finish what it has begun."""
    stop = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stop.set())
    return stop
