"""Prints the messages of a channel, and says when it may have missed some."""

import sys
import time

import redis
from connection import URLS, FailoverRedis, is_transient, stop_on_signal


def handle(message: dict[str, object]) -> None:
    if message["type"] == "subscribe":
        # The first confirmation, or one after a reconnection. Reload whatever the messages keep up to date.
        print("reload", message["channel"], flush=True)
    elif message["type"] == "message":
        print("received", message["data"], flush=True)


def main() -> None:
    stop = stop_on_signal()
    pools = FailoverRedis(URLS).pools
    while not stop.is_set():
        try:
            with redis.Redis(connection_pool=next(pools)).pubsub() as subscriber:
                subscriber.subscribe(sys.argv[1])
                while not stop.is_set():
                    if message := subscriber.get_message(timeout=1):
                        handle(message)
        except redis.RedisError as error:
            if not is_transient(error):
                raise
            time.sleep(0.1)


if __name__ == "__main__":
    main()
