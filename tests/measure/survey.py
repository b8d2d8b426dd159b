"""Times pages and scrapes with many streams, and measures what the survey costs a node.

Usage: survey.py [STREAMS [SECONDS]]. Every tenth stream has a group with a pending and an undelivered entry.
"""

import json
import statistics
import sys
import time
import urllib.request
from pathlib import Path

from local_cluster import PORTS, Client, Cluster, running

PAGES = ["", "streams", "streams?sort=bytes&match=7", "groups", "stream?name=orders:0", "metrics"]
ASSETS = ["console.css", "console.js", "icon.svg"]


def get(path: str, node: int = 0) -> tuple[float, bytes]:
    began = time.perf_counter()
    with urllib.request.urlopen(f"http://127.0.0.1:{PORTS[node] + 2000}/{path}", timeout=60) as response:
        body = response.read()
    return (time.perf_counter() - began) * 1000, body


def load(streams: int) -> None:
    client = Client()
    client.pour(f"XADD orders:{number} * item book" for number in range(streams))
    for line in ["XGROUP CREATE {} billing 0", "XREADGROUP GROUP billing ann STREAMS {} >", "XADD {} * item pen"]:
        client.pour(line.format(f"orders:{number}") for number in range(0, streams, 10))
    for _ in range(120):
        listing = json.loads(get("v1/groups")[1])
        if listing["totals"]["undelivered"] == len(range(0, streams, 10)):
            print(f"{json.loads(get('v1/streams')[1])['matched']} streams, {listing['matched']} groups")
            return
        time.sleep(0.5)
    raise RuntimeError("the survey does not show all groups")


def share_of_core(cluster: Cluster, seconds: int, path: str) -> float:
    """The percentage that the average node uses while `path` is fetched every 2 seconds."""

    def used() -> float:
        files = [file for pid in cluster.pids for file in Path(f"/proc/{pid}/task").glob("*/schedstat")]
        return sum(int(file.read_text().split()[0]) for file in files) / 1e9 / len(cluster.pids)

    began, before = time.monotonic(), used()
    while time.monotonic() < began + seconds:
        get(path)
        time.sleep(2)
    return (used() - before) / (time.monotonic() - began) * 100


def main(streams: int = 100_000, seconds: int = 40) -> None:
    with running() as cluster:
        load(streams)
        time.sleep(seconds / 8)
        idle = share_of_core(cluster, seconds, "livez")
        print(f"first page after {seconds} s without a visitor: {get('')[0]:.0f} ms (target: 200)")
        for path in PAGES:
            times, bodies = zip(*(get(path, number % 3) for number in range(21)), strict=True)
            median, size = statistics.median(times), max(map(len, bodies))
            print(f"/{path:28} median {median:5.1f} ms, worst {max(times):5.1f} ms, {size} bytes")
        print(f"style sheet, script and icon: {sum(len(get(path)[1]) for path in ASSETS)} bytes")
        print(f"a node without a visitor: {idle:.2f} % of a core")
        for what, path in [("the list of streams", "streams"), ("the first page", "")]:
            print(
                f"with {what} open, walks included: {share_of_core(cluster, seconds, path) - idle:+.2f} % (target: 1)"
            )


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
