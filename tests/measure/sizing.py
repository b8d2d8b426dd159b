"""Measures the resident memory and the snapshot that one more item of each kind takes. Arguments choose kinds by name.

Each kind is added in two equal halves, and only the second counts, so buffers and caches have their size already.
"""

import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from local_cluster import PORTS, Client, Cluster, running

HALF = 500_000
# Long enough for the log to empty its cache, and for freed memory to return to the operating system.
SETTLE_SECONDS = 12
READ = "XREADGROUP GROUP g worker"
ENTRIES = ["XGROUP CREATE s g 0 MKSTREAM", *["XADD s * k v"] * (2 * HALF)]
ORDERED = f"XGROUP SETPOLICY s g ACKWAIT 1h ORDERFIELD k MAXQUEUED {HALF}"

# For each kind, the commands that prepare it, and those that add the items with these numbers.
KINDS: dict[str, tuple[list[str], Callable[[range], Iterable[str]]]] = {
    "pending": (ENTRIES, lambda numbers: [f"{READ} COUNT {len(numbers)} STREAMS s >"]),
    "queued": (
        [*ENTRIES, ORDERED],
        lambda numbers: [f"XGROUP SETPOLICY s g MAXQUEUED {numbers.stop}", *[f"{READ} STREAMS s >"] * 5],
    ),
    "consumer": (ENTRIES[:1], lambda numbers: (f"XGROUP CREATECONSUMER s g worker-{n}" for n in numbers)),
    "idempotent": (
        ["XADD s * k v", "XCFGSET s IDMP-DURATION 86400 IDMP-MAXSIZE 10000"],
        lambda numbers: (f"XADD s IDMP producer-{n // 10_000} {n} MAXLEN 1 * k v" for n in numbers),
    ),
    "string": ([], lambda numbers: (f"SET {{s}}{n} token-{n}" for n in numbers)),
    "member": ([], lambda numbers: (f"HSET s field-{n} {n}" for n in numbers)),
}


def sizes(cluster: Cluster) -> tuple[int, int]:
    """The least resident memory of a node, and the snapshots of the first, in bytes."""
    for port in PORTS:
        Client(port).must("SAVE")
    time.sleep(SETTLE_SECONDS)
    snapshots = Path(cluster.folder, "node-1").rglob("*.snapshot")
    return min(cluster.resident_mib()) << 20, sum(file.stat().st_size for file in snapshots)


def measure(cluster: Cluster, kind: str) -> None:
    client, (prepare, add), measured = Client(), KINDS[kind], []
    client.pour(prepare)
    for first in (0, HALF):
        replies = client.pour(add(range(first, first + HALF)))
        assert b"-ERR" not in replies, replies
        measured.append(sizes(cluster))
    memory, snapshot = ((after - before) / HALF for before, after in zip(*measured, strict=True))
    print(f"{kind:12} {memory:4.0f} B of memory, {snapshot:4.0f} B in a snapshot")


if __name__ == "__main__":
    if set(sys.argv[1:]) - set(KINDS):
        sys.exit(f"The kinds are: {', '.join(KINDS)}")
    for name in sys.argv[1:] or KINDS:
        with running() as started:
            measure(started, name)
