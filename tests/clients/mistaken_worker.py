"""A worker that turns orders into invoices. Its argument names the one mistake that it makes, or is `none`."""

import itertools
import os
import sys
import time
from contextlib import suppress
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

MISTAKE = sys.argv[1]
POLICIES = {"skips-odd": "BACKOFF 100", "fails-all": "BACKOFF 100 MAXDELIVER 2 DEADLETTER dead"}
TIMEOUT = None if MISTAKE == "has-no-timeout" else 1
# It begins with node 2, which `REDIS_URL` does not name.
URLS = itertools.islice(itertools.cycle(os.environ["RIVERMARK_URLS"].split(",")), 1, None)
CONSUMER = f"worker-{os.getpid()}"


def connect() -> redis.Redis:
    return redis.from_url(next(URLS), protocol=2, socket_timeout=TIMEOUT, retry=Retry(NoBackoff(), 0))


clients = [connect()]


def call(*command: object) -> Any:  # noqa: ANN401
    """Sends a command to one node after another, until it has a reply."""
    while True:
        try:
            return clients[0].execute_command(*command)
        except redis.RedisError as error:
            if str(error).startswith("BUSYGROUP"):
                return None
            if MISTAKE in ("crashes", "quits"):
                sys.exit(MISTAKE == "crashes")
        time.sleep(0.1)
        with suppress(redis.RedisError):
            clients.pop().close()
        clients.append(connect())


def process(entry_id: bytes, order: dict[bytes, bytes], is_claimed: bool) -> None:
    assert order[b"item"] == b"green tea"
    idempotence = () if MISTAKE == "repeats-results" else ("IDMP", entry_id, "invoice")
    invoice = ("XADD", "invoices", *idempotence, "*", "order_id", order[b"order_id"])
    acknowledge = ("XACK", "orders", "billing", entry_id)
    commands: dict[str, list[tuple[object, ...]]] = {
        "acknowledges-first": [acknowledge, invoice],
        "drops-claimed": [acknowledge] if is_claimed else [invoice, acknowledge],
        "skips-odd": [] if int(order[b"order_id"]) % 2 else [invoice, acknowledge],
        "fails-all": [("XNACK", "orders", "billing", "FAIL", "IDS", 1, entry_id)],
    }
    for command in commands.get(MISTAKE, [invoice, acknowledge]):
        call(*command)


def main() -> None:
    call("XGROUP", "CREATE", "orders", "billing", 0, "MKSTREAM")
    if MISTAKE == "starts-at-the-end":
        call("XGROUP", "SETID", "orders", "billing", "$")
    if MISTAKE in POLICIES:
        call("XGROUP", "SETPOLICY", "orders", "billing", "ACKWAIT", 500, *POLICIES[MISTAKE].split())
    while True:
        if MISTAKE != "never-claims" and MISTAKE not in POLICIES:
            for entry_id, order in call("XAUTOCLAIM", "orders", "billing", CONSUMER, 1000, 0)[1]:
                process(entry_id, order, is_claimed=True)
        reply = call("XREADGROUP", "GROUP", "billing", CONSUMER, "COUNT", 50, "BLOCK", 200, "STREAMS", "orders", ">")
        for entry_id, order in reply[0][1] if reply else []:
            process(entry_id, order, is_claimed=False)


if __name__ == "__main__":
    main()
