"""A program with the usual mistakes, for `rivermark chaos` to find. Its arguments name the parts to run.

SETUP has commands to send first, one in each line.
"""

import itertools
import os
import sys
import threading
import time
from contextlib import suppress

import redis

URL = os.environ["REDIS_URL"]
PROTOCOL = int(os.environ.get("PROTOCOL", "2"))


def connect(timeout: float = 2) -> redis.Redis:
    """The short timeout frees the loops from a node that is cut off."""
    return redis.Redis.from_url(URL, protocol=PROTOCOL, socket_timeout=timeout)


def producer() -> None:
    """Retries without IDMP."""
    client = connect()
    for number in itertools.count():
        while True:
            with suppress(redis.RedisError):
                client.xadd("orders", {"order_id": number, "sent": time.time()})
                break
            time.sleep(0.1)
        time.sleep(0.02)


def consume(client: redis.Redis, group: str) -> None:
    with suppress(redis.ResponseError):
        client.xgroup_create("orders", group, id="0", mkstream=True)
    while True:
        reply = client.xreadgroup(group, "one", {"orders": ">"}, count=10, block=500)
        entries = [] if not reply else reply[0][1] if PROTOCOL == 2 else reply[b"orders"][0]
        for entry_id, _ in entries:
            client.xack("orders", group, entry_id)


def worker() -> None:
    """Reconnects, but never claims."""
    while True:
        with suppress(redis.RedisError):
            consume(connect(), "billing")
        time.sleep(0.1)


def quitter() -> None:
    """Ends at its first error, while the process lives on."""
    with suppress(redis.RedisError):
        consume(connect(), "audit")


if __name__ == "__main__":
    for command in os.environ.get("SETUP", "").splitlines():
        connect(timeout=60).execute_command(*command.split())
    for part in sys.argv[1:]:
        threading.Thread(target={"producer": producer, "worker": worker, "quitter": quitter}[part]).start()
