"""Measures how long a page of keys or members takes among a thousand, and among a million.

RIVERMARK_BIN names the binary.
"""

import statistics
import time
import urllib.request

from local_cluster import PORT, Client, running

SMALL, LARGE = 1_000, 1_000_000
# Lets the snapshots end that filling has caused.
SETTLE_SECONDS = 15
COLLECTIONS = {"hash": ("HSET", "m{} v"), "set": ("SADD", "m{}"), "zset": ("ZADD", "1 m{}"), "list": ("RPUSH", "m{}")}


def fill(client: Client, start: int, end: int) -> None:
    client.pour(f"SET {{{number // 100}}}key:{number} v" for number in range(start, end))
    for key, (command, member) in COLLECTIONS.items():
        batches = (" ".join(map(member.format, range(first, first + 1000))) for first in range(start, end, 1000))
        client.pour(f"{command} {key} {batch}" for batch in batches)
    time.sleep(SETTLE_SECONDS)


def median_ms(path: str) -> float:
    times = []
    for _ in range(51):
        began = time.monotonic()
        with urllib.request.urlopen(f"http://127.0.0.1:{PORT + 2000}/v1/{path}", timeout=30) as response:
            response.read()
        times.append((time.monotonic() - began) * 1000)
    return statistics.median(times)


def pages(size: int) -> dict[str, float]:
    paths = {"keys": "keys", "keys, if none matches": "keys?match=none*"}
    for key in COLLECTIONS:
        paths[f"{key}, first page"] = f"value?key={key}"
        paths[f"{key}, last page"] = f"value?key={key}&offset={size - 50}"
    return {name: median_ms(path) for name, path in paths.items()}


if __name__ == "__main__":
    with running():
        fill(Client(), 0, SMALL)
        small = pages(SMALL)
        fill(Client(), SMALL, LARGE)
        for page, large in pages(LARGE).items():
            print(f"{page:24} {small[page]:5.1f} ms, {large:5.1f} ms: {large / small[page]:.1f} times")
