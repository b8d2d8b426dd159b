"""Gives each order of a stream exactly one invoice, however often it is delivered and however many workers have it.

The invoice, the count of invoices, a key that marks the order as done, and the XACK are one transaction:

- If its reply is lost, it was applied with the XACK, or the order stays pending and is claimed again.
- If the stream of invoices is full, nothing is applied, and the order is claimed again too.
- If two workers have the order, both watch the mark. The first sets it, and so the other's transaction fails.
- If the order comes again, even in another entry, the mark is there and the worker only acknowledges.

This covers what the transaction writes. A call to another system can still be repeated: give it the order's id.
"""

import logging

import redis
from connection import STREAM, URLS, FailoverRedis, is_transient, stop_on_signal
from worker import CLAIM_IDLE_MS, CONSUMER, GROUP, create_group

# With WATCH, all keys must be on one shard. The key {orders}:count has the slot of the key orders.
PREFIX = STREAM if "{" in STREAM else f"{{{STREAM}}}"
INVOICES = f"{PREFIX}:invoices"
COUNT = f"{PREFIX}:count"
# Longer than a worker can hang with an order, and than a producer can repeat one.
DONE_SECONDS = 7 * 24 * 3600


def prepare_invoice(order: dict[str, str]) -> dict[str, str]:
    """Put your work here. It may run more than once, but only one of its results is stored."""
    return {"order_id": order["order_id"], "issued_by": CONSUMER}


def finish(client: redis.Redis, entry_id: str, order: dict[str, str]) -> None:
    done = f"{PREFIX}:done:{order['order_id']}"
    with client.pipeline() as transaction:
        transaction.watch(done)
        invoice = None if transaction.exists(done) else prepare_invoice(order)
        transaction.multi()
        if invoice is not None:
            transaction.xadd(INVOICES, invoice)
            transaction.incr(COUNT)
            transaction.set(done, entry_id, ex=DONE_SECONDS)
        transaction.xack(STREAM, GROUP, entry_id)
        transaction.execute()
    if invoice is not None:
        print("processed", order["order_id"], flush=True)


def main() -> None:
    stop = stop_on_signal()
    client = FailoverRedis(URLS)
    create_group(client)
    cursor = "0-0"
    while not stop.is_set():
        cursor, entries, _ = client.xautoclaim(STREAM, GROUP, CONSUMER, CLAIM_IDLE_MS, cursor, count=10)
        if not entries:
            reply = client.xreadgroup(GROUP, CONSUMER, {STREAM: ">"}, count=10, block=1000)
            entries = reply[0][1] if reply else []
        for entry_id, order in entries:
            try:
                finish(client, entry_id, order)
            except redis.RedisError as error:
                # redis-py raises WatchError if another worker was first, and also if the connection broke.
                if not (is_transient(error) or isinstance(error, redis.WatchError)):
                    raise
                # Sending only the transaction again would skip the check of the mark.
                logging.warning("%s is claimed again unless it is done: %s", entry_id, error)
                client.connection_pool = next(client.pools)


if __name__ == "__main__":
    main()
