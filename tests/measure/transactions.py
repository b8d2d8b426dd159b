"""Compares transactions of 100 XADDs to 100 streams with the same to one stream, from 16 clients."""

import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from local_cluster import PORTS, Client, encode, running

CLIENTS = 16
SECONDS = 3
ROUNDS = 3


def rate(streams: int) -> float:
    adds = [f"XADD s{at % streams} MAXLEN ~ 1000 * f {'x' * 100}" for at in range(100)]
    requests = b"".join(map(encode, ["MULTI", *adds, "EXEC"]))
    end = time.monotonic() + SECONDS

    def work(number: int) -> int:
        client, done = Client(PORTS[number % 3]), 0
        while time.monotonic() < end:
            client.send(requests)
            assert b"*100\r\n$" in client.receive()
            done += 1
        return done

    with ThreadPoolExecutor(CLIENTS) as pool:
        return sum(pool.map(work, range(CLIENTS))) / SECONDS


if __name__ == "__main__":
    with running():
        rounds = [(rate(1), rate(100)) for _ in range(ROUNDS)]
    one, many = (statistics.median(rates) for rates in zip(*rounds, strict=True))
    print(f"transactions a second: {one:.0f} to one stream, {many:.0f} to 100 streams: {many / one:.2f} times")
