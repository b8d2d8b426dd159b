"""Measures how long others wait while one client does something heavy. Arguments choose scenarios by name.

The others are one client at each node. Each sends XADD and XLEN to every shard in turn, also to the busy one.
"""

import contextlib
import multiprocessing
import resource
import subprocess
import sys
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection

from local_cluster import BINARY, PORTS, Client, Cluster, encode, running

MILLION = 1_000_000
VALUE = "x" * 30
# Lets the snapshots end that filling has caused.
SETTLE_SECONDS = 3
# Long enough for the log to empty its cache, and for the threads that freed the streams to exit.
MEMORY_SETTLE_SECONDS = 12


def neighbour(port: int, parent: Connection) -> None:
    client, longest = Client(port), 0.0
    lines = [line for key in "abc" for line in (f"XADD {key} MAXLEN 10 * f v", f"XLEN {key}")]
    parent.send("ready")
    while not parent.poll(0.005):
        for line in lines:
            began = time.monotonic()
            client.must(line)
            longest = max(longest, time.monotonic() - began)
    parent.send(longest)


@contextlib.contextmanager
def watched(cluster: Cluster, what: str) -> Iterator[None]:
    pipes = []
    for port in PORTS:
        ours, theirs = multiprocessing.Pipe()
        multiprocessing.Process(target=neighbour, args=(port, theirs), daemon=True).start()
        theirs.close()
        ours.recv()
        pipes.append(ours)
    cluster.reset_peaks()
    terms, resident, began = cluster.terms(), cluster.resident_mib(), time.monotonic()
    yield
    took = time.monotonic() - began
    time.sleep(0.5)
    for pipe in pipes:
        pipe.send("stop")
    longest = max(pipe.recv() for pipe in pipes)
    growth = max(peak - before for peak, before in zip(cluster.resident_mib("VmHWM"), resident, strict=True))
    elections = cluster.terms() - terms
    print(f"{what:50} {took:5.1f} s, longest wait {longest * 1000:4.0f} ms, +{growth} MiB, {elections} elections")


def run_watched(cluster: Cluster, *lines: str) -> None:
    time.sleep(SETTLE_SECONDS)
    for line in lines:
        with watched(cluster, line):
            Client().must(line)


def calm(cluster: Cluster) -> None:
    with watched(cluster, "nothing"):
        time.sleep(3)


def commands(cluster: Cluster) -> None:
    client = Client()
    client.pour(encode(f"XADD big * f {VALUE}") * MILLION)
    client.pour(f"XGROUP CREATE big g{group} 0" for group in range(10_000))
    run_watched(cluster, "XREADGROUP GROUP g0 alice STREAMS big >")
    assert client.must("XPENDING big g0").startswith(b"*4\r\n:1000000\r\n")
    run_watched(
        cluster,
        "XREADGROUP GROUP g0 alice STREAMS big 0",
        "XAUTOCLAIM big g0 bob 0 0 COUNT 1000000",
        "XINFO STREAM big FULL COUNT 0",
        "XTRIM big MAXLEN 0 DELREF",
    )


def janitor(cluster: Cluster) -> None:
    client = Client()
    client.pour(f"XADD big * run_at {at}" for at in range(MILLION))
    client.must("XGROUP CREATE big g 0")
    client.must("XREADGROUP GROUP g alice STREAMS big >")
    run_watched(cluster, "XRANGEBYSCORE big 0 10", "XGROUP DELCONSUMER big g alice", "XTRIM big MAXLEN 0 ACKED")
    assert client.must("XLEN big") == b":0\r\n"


def options(cluster: Cluster) -> None:
    client = Client()
    client.pour(encode(f"XADD big * f {VALUE}") * MILLION)
    client.must("XGROUP CREATE big g 0")
    run_watched(
        cluster,
        "XREADGROUP GROUP g alice MAXCOUNT 1000000 STREAMS big >",
        "XREADGROUP GROUP g bob CLAIM 0 STREAMS big >",
        "XADD big DELREF MAXLEN 1 * f v",
    )
    assert client.must("XLEN big") == b":1\r\n"
    client.pour(encode(f"XADD big * f {VALUE}") * MILLION)
    run_watched(cluster, "XADD big MAXLEN 1 * f v")
    client.must("SELECT 1")
    client.pour(f"XADD s{key} * f v" for key in range(MILLION // 2))
    time.sleep(SETTLE_SECONDS)
    with watched(cluster, "FLUSHDB beside another database"):
        client.must("FLUSHDB")
    assert client.must("DBSIZE") == b":0\r\n"


def transaction(cluster: Cluster) -> None:
    requests = b"MULTI\r\n" + b"XADD x * f v\r\nXADD z * f v\r\n" * (MILLION // 2) + b"EXEC\r\n"
    with watched(cluster, "a transaction of a million XADDs"):
        Client().pour(requests)
    assert Client().must("XLEN z") == b":500000\r\n"


def doctors(cluster: Cluster) -> None:
    Client().pour(encode(f"XADD big * f {VALUE}") * MILLION)
    time.sleep(SETTLE_SECONDS)
    command = [BINARY, "doctor", "--address", f"127.0.0.1:{PORTS[0] + 2000}"]
    with watched(cluster, "five doctors at once"):
        examining = [subprocess.Popen(command, stdout=subprocess.DEVNULL) for _ in range(5)]
        assert [doctor.wait(60) for doctor in examining] == [0] * 5, "a false alarm"


def removals(cluster: Cluster) -> None:
    client = Client()
    for _ in range(5):
        client.pour(encode(f"XADD big * f {VALUE}") * MILLION)
    run_watched(cluster, "DEL big")
    client.pour(f"XADD s{key} * f v" for key in range(MILLION // 2))
    run_watched(cluster, "FLUSHALL")


def expiry(cluster: Cluster) -> None:
    client, began = Client(), time.time()
    client.pour(f"XADD s{key} * f v" for key in range(MILLION))
    due = time.time() + 2 * (time.time() - began) + SETTLE_SECONDS
    client.pour(f"PEXPIREAT s{key} {int(due * 1000) + key % 1000}" for key in range(MILLION))
    time.sleep(due - time.time() - 0.5)
    with watched(cluster, "a million keys expire in a second"):
        time.sleep(6)
    assert client.must("DBSIZE") == b":3\r\n"


def memory(cluster: Cluster) -> None:
    client, waits, resident, emptied = Client(), [], [], []
    for port in PORTS:
        Client(port).must("CONFIG SET maxmemory 100mb")
    terms = cluster.terms()
    entries = b"".join(encode(f"XADD s{at % 50} * f {'x' * 1000}") for at in range(1000))
    for turn in range(1, 21):
        assert any(b"-OOM" in client.pour(entries) for _ in range(200))
        resident.append(max(cluster.resident_mib()))
        client.must("FLUSHALL")
        began = time.monotonic()
        assert any(b"-OOM" not in client.pour(f"XADD {key} * f v" for key in "abc") for _ in range(100_000))
        waits.append(time.monotonic() - began)
        if turn in (1, 10, 20):
            time.sleep(MEMORY_SETTLE_SECONDS)
            emptied.append(max(cluster.resident_mib()))
    print(f"maxmemory filled and flushed 20 times: writes are back within {max(waits) * 1000:.0f} ms, ", end="")
    print(f"{cluster.terms() - terms} elections; resident MiB when full: {resident}")
    print(f"resident MiB after the 1st, 10th and 20th flush: {emptied}")


def silent(cluster: Cluster) -> None:
    Client().pour(encode(f"XADD big * f {'x' * 1000}") * 24_000)
    time.sleep(SETTLE_SECONDS)
    with watched(cluster, "1,000 clients ask for 24 MB and read nothing"):
        clients = [Client() for _ in range(1000)]
        for client in clients:
            client.send(encode("XRANGE big - +"))
        time.sleep(8)
        began = time.monotonic()
        Client().must("XRANGE big - +")
        print(f"a client that does read has its 24 MB after {time.monotonic() - began:.1f} s")


def large(cluster: Cluster) -> None:
    entries = encode(f"XADD big MAXLEN 10 * f {'x' * (1 << 20)}") * 100
    with watched(cluster, "500 entries of 1 MiB in pipelines"):
        for _ in range(5):
            Client().pour(entries)


def pipeline(cluster: Cluster) -> None:
    entries = encode(f"XADD big MAXLEN ~ 1000 * f {VALUE}") * 10_000
    with watched(cluster, "50 pipelines of 10,000 XADDs"):
        for _ in range(50):
            Client().pour(entries)


def queued(cluster: Cluster) -> None:
    """One key is stuck, with as many entries as MAXQUEUED allows by default, and at most."""
    client = Client()
    for count in (100_000, 1_000_000):
        for line in ("XGROUP SETPOLICY {q}jobs g ORDERFIELD ", "XGROUP SETID {q}jobs g 0", "XTRIM {q}jobs MAXLEN 0"):
            client.must("XGROUP CREATE {q}jobs g 0 MKSTREAM")
            client.must(f"XGROUP SETPOLICY {{q}}jobs g ACKWAIT 1h DEADLETTER {{q}}dead ORDERFIELD k MAXQUEUED {count}")
            client.pour(encode("XADD {q}jobs * k stuck") * count)
            client.pour(["XREADGROUP GROUP g w STREAMS {q}jobs >"] * 10)
            with watched(cluster, f"{line.strip()} with {count} queued entries"):
                client.ask(line)
            client.must("DEL {q}jobs {q}dead")


SCENARIOS = (
    *(calm, commands, janitor, options, transaction, doctors, removals, expiry, memory, silent, large, pipeline),
    queued,
)

if __name__ == "__main__":
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    scenarios = {scenario.__name__: scenario for scenario in SCENARIOS}
    if set(sys.argv[1:]) - set(scenarios):
        sys.exit(f"The scenarios are: {', '.join(scenarios)}")
    for name in sys.argv[1:] or scenarios:
        with running() as started:
            scenarios[name](started)
