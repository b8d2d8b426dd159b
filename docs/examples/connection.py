"""A redis-py client that retries commands during a failover. The other examples share it."""

import os
import time

import redis
from redis.exceptions import AuthenticationError, ClusterDownError, TryAgainError

# Shorter than stream-idmp-duration (100 s), so that a retried XADD is still recognized as a duplicate.
RETRY_SECONDS = 60
# Longer than retry-ms-max (10 s), the time for which a node holds a command while its shard has no leader.
SOCKET_TIMEOUT_SECONDS = 15


def is_transient(error: redis.RedisError) -> bool:
    if isinstance(error, AuthenticationError):
        return False
    unavailable = (redis.ConnectionError, redis.TimeoutError, ClusterDownError, TryAgainError)
    return isinstance(error, unavailable) or str(error).startswith("TIMEOUT")


class RetryingRedis(redis.Redis):
    """After TIMEOUT or a broken connection the outcome is unknown, so send only commands that are safe to repeat."""

    def execute_command(self, *args: object, **options: object) -> object:
        deadline = time.monotonic() + RETRY_SECONDS
        while True:
            try:
                return super().execute_command(*args, **options)
            except redis.RedisError as error:
                if not is_transient(error) or time.monotonic() > deadline:
                    raise
            time.sleep(0.2)


def connect() -> redis.Redis:
    url = os.environ.get("REDIS_URL", "redis://127.0.0.1:6379")
    return RetryingRedis.from_url(url, decode_responses=True, socket_timeout=SOCKET_TIMEOUT_SECONDS)
