"""Measures what policies cost other clients and an idle cluster, and how punctual they are.

RIVERMARK_BIN names the binary. Each scenario has a new cluster of three nodes.
"""

import argparse
import math
import multiprocessing
import random
import re
import time
from collections.abc import Callable
from multiprocessing.connection import Connection

from local_cluster import PORTS, Client, Cluster, encode, running

VALUE = "x" * 30
DAY_MS = 86_400_000
# Lets the snapshots end that filling has caused.
SETTLE_SECONDS = 3
BASELINE_SECONDS = 5
GROUPS_PER_STREAM = 10
# The mean distance of two due times in the scenario `lateness`.
SPACING_MS = 20
WORKERS = 16


def now_ms() -> float:
    return time.time() * 1000


def percentile(values: list[float], share: float) -> float:
    return sorted(values)[math.ceil(share * len(values)) - 1]


def count(client: Client, subject: str, name: str) -> int:
    """A number from XINFO POLICY."""
    return int(re.findall(rf"\n{name}\r\n:(\d+)".encode(), client.must(f"XINFO POLICY {subject}"))[0])


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, "the cluster did not finish within two minutes"
        time.sleep(0.1)


def neighbour(port: int, parent: Connection) -> None:
    """Writes and reads another stream of the busy shard."""
    client, waits = Client(port), []
    parent.send("ready")
    while not parent.poll(0.005):
        for line in ("XADD {q}other MAXLEN 10 * f v", "XLEN {q}other"):
            began = time.monotonic()
            client.must(line)
            waits.append((time.monotonic() - began) * 1000)
    parent.send(waits)


def waits_during(work: Callable[[], None]) -> list[float]:
    """The waits of one client at each node, in milliseconds."""
    pipes = []
    for port in PORTS:
        ours, theirs = multiprocessing.Pipe()
        multiprocessing.Process(target=neighbour, args=(port, theirs), daemon=True).start()
        theirs.close()
        ours.recv()
        pipes.append(ours)
    work()
    for pipe in pipes:
        pipe.send("stop")
    return [wait for pipe in pipes for wait in pipe.recv()]


def baseline() -> list[float]:
    time.sleep(SETTLE_SECONDS)
    return waits_during(lambda: time.sleep(BASELINE_SECONDS))


def compare(cluster: Cluster, what: str, calm: list[float], work: Callable[[], None]) -> None:
    terms, began = cluster.terms(), time.monotonic()
    busy = waits_during(work)
    print(f"{what}: {time.monotonic() - began:.1f} s, {cluster.terms() - terms} elections")
    for name, share in (("p50", 0.5), ("p99", 0.99), ("longest", 1)):
        before, during = percentile(calm, share), percentile(busy, share)
        print(
            f"  {name:7} wait of others: {before:6.1f} ms before, {during:6.1f} ms during, {during - before:+6.1f} ms"
        )


def leases(cluster: Cluster, sizes: argparse.Namespace) -> None:
    client = Client()
    client.pour(encode(f"XADD {{q}}jobs * f {VALUE}") * sizes.entries)
    client.must("XGROUP CREATE {q}jobs g 0")
    client.must(f"XGROUP SETPOLICY {{q}}jobs g ACKWAIT {DAY_MS}")
    client.must("XREADGROUP GROUP g alice STREAMS {q}jobs >")
    assert count(client, "{q}jobs g", "leased") == sizes.entries

    def end_them() -> None:
        # One XREADGROUP leases its entries in slices, so only a shorter ACKWAIT ends them all at the same moment.
        client.must("XGROUP SETPOLICY {q}jobs g ACKWAIT 100")
        wait_until(lambda: count(client, "{q}jobs g", "ready") == sizes.entries)

    compare(cluster, f"{sizes.entries:,} leases end at once, and then their waits", baseline(), end_them)


def delayed(cluster: Cluster, sizes: argparse.Namespace) -> None:
    client = Client()

    def schedule(stream: str, entries: int, due: int) -> None:
        client.must(f"XGROUP CREATE {stream} g 0 MKSTREAM")
        client.must(f"XCFGSET {stream} DELAY-FIELD run_at")
        client.pour(encode(f"XADD {stream} * run_at {due} f {VALUE}") * entries)

    # The due time has to be chosen before the entries are added, so a trial shows how long that will take.
    began = now_ms()
    schedule("{q}trial", sizes.entries // 10, int(began) + DAY_MS)
    filling_ms = 10 * (now_ms() - began)
    client.must("DEL {q}trial")
    due = int(now_ms() + 2 * filling_ms) + (SETTLE_SECONDS + BASELINE_SECONDS + 3) * 1000
    schedule("{q}jobs", sizes.entries, due)
    calm = baseline()
    time.sleep(max(0, due - 500 - now_ms()) / 1000)
    assert count(client, "{q}jobs", "delayed") == sizes.entries, (
        "adding took too long; use a machine without other load"
    )

    def await_them() -> None:
        wait_until(lambda: client.must("XLEN {q}jobs") == b":%d\r\n" % sizes.entries)

    compare(cluster, f"{sizes.entries:,} delayed entries are due in the same millisecond", calm, await_them)


def idle(cluster: Cluster, sizes: argparse.Namespace) -> None:
    """With policies, each group has a running lease and each stream a delayed entry, so all of them have alarms."""

    def cpu_seconds() -> float:
        # The ids that clock_getcpuclockid returns. /proc counts only hundredths of a second.
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in cluster.pids)

    def percent_of_a_core() -> float:
        time.sleep(2 * SETTLE_SECONDS)
        before = cpu_seconds()
        time.sleep(sizes.idle_seconds)
        return (cpu_seconds() - before) / sizes.idle_seconds * 100

    client, empty = Client(), percent_of_a_core()
    groups = [(f"s{number // GROUPS_PER_STREAM}", f"g{number}") for number in range(sizes.groups)]
    streams = sorted({stream for stream, _ in groups})
    client.pour(f"XADD {stream} * f v" for stream in streams)
    client.pour(f"XGROUP CREATE {stream} {group} 0" for stream, group in groups)
    client.pour(f"XREADGROUP GROUP {group} alice STREAMS {stream} >" for stream, group in groups)
    plain = percent_of_a_core()

    options = f"ACKWAIT {DAY_MS} MAXDELIVER 5 DEADLETTER dead PREFETCH 10"
    client.pour(f"XGROUP SETPOLICY {stream} {group} {options}" for stream, group in groups)
    client.pour(f"XCFGSET {stream} RETAIN-AGE 86400 RETAIN-ACKED 0 DELAY-FIELD run_at" for stream in streams)
    client.pour(f"XADD {stream} * run_at {int(now_ms()) + DAY_MS}" for stream in streams)
    last = " ".join(groups[-1])
    assert (count(client, last, "ackwait"), count(client, last, "leased")) == (DAY_MS, 1)
    assert count(client, groups[-1][0], "delayed") == 1
    with_policies = percent_of_a_core()
    print(f"CPU of three idle nodes, in percent of a core: {empty:.2f} without streams")
    print(f"  {sizes.groups:,} groups without policies: {plain:.2f}")
    print(f"  with policies: {with_policies:.2f}, which is {with_policies / plain:.2f} times that", end="")
    print(f", and {with_policies / empty:.2f} times the empty cluster's")


def ids_in(reply: bytes) -> list[str]:
    return re.findall(r"\n(\d{13}-\d+)\r", reply.decode())


def report_lateness(what: str, due: dict[str, int], command_after: Callable[[str], str]) -> None:
    """Compares the due times with the moments at which a blocked reader has the entries."""
    reader, late, last = Client(PORTS[1]), [], "0"
    while len(late) < len(due):
        reply = reader.must(command_after(last))
        received, ids = now_ms(), ids_in(reply)
        assert ids, f"{len(due) - len(late)} {what} did not come"
        late += [received - due[entry_id] for entry_id in ids]
        last = ids[-1]
    figures = f"least {min(late):.1f}, p50 {percentile(late, 0.5):.1f}, p99 {percentile(late, 0.99):.1f}"
    print(f"lateness of {len(late):,} {what}, in ms: {figures}, most {max(late):.1f}")


def lateness(_: Cluster, sizes: argparse.Namespace) -> None:
    """Everything is scheduled before the first entry is due, so that only the leader's timer causes batches."""
    client, span_ms, chance = Client(), sizes.samples * SPACING_MS, random.Random(1)
    client.must("XGROUP CREATE {q}later g 0 MKSTREAM")
    client.must("XCFGSET {q}later DELAY-FIELD run_at")
    first = int(now_ms()) + 2000
    client.pour(f"XADD {{q}}later * run_at {first + ms}" for ms in chance.sample(range(span_ms), sizes.samples))
    due, last = {}, "0"
    while ids := ids_in(client.must(f"XRANGE {{q}}later ({last} + COUNT 50 DELAYED")):
        due |= {entry_id: int(entry_id.split("-")[0]) for entry_id in ids}
        last = ids[-1]
    assert len(due) == sizes.samples
    report_lateness("delayed entries", due, lambda last: f"XREAD COUNT 50 BLOCK 60000 STREAMS {{q}}later {last}")

    backoff_ms, due = span_ms + 2000, {}
    client.must("XGROUP CREATE {q}retries g 0 MKSTREAM")
    client.must(f"XGROUP SETPOLICY {{q}}retries g ACKWAIT {DAY_MS} BACKOFF {backoff_ms}")
    ids = [ids_in(client.must("XADD {q}retries * f v"))[0] for _ in range(sizes.samples)]
    client.must("XREADGROUP GROUP g alice STREAMS {q}retries >")
    first = now_ms()
    for entry_id, ms in zip(ids, sorted(chance.sample(range(span_ms), sizes.samples)), strict=True):
        time.sleep(max(0, first + ms - now_ms()) / 1000)
        # The id of the XADD is the time of the batch, from which the wait counts.
        [stamp] = ids_in(
            client.pour(["MULTI", f"XNACK {{q}}retries g FAIL IDS 1 {entry_id}", "XADD {q}t * f v", "EXEC"])
        )
        due[entry_id] = int(stamp.split("-")[0]) + backoff_ms
    assert now_ms() < min(due.values()), "failing the entries took too long; use a machine without other load"
    report_lateness("retries", due, lambda _: "XREADGROUP GROUP g bob COUNT 50 BLOCK 60000 STREAMS {q}retries >")


def work_off(port: int, stream: str, name: str) -> None:
    """Until the group has had nothing for a second."""
    client = Client(port)
    while ids := ids_in(client.must(f"XREADGROUP GROUP g {name} COUNT 10 BLOCK 1000 STREAMS {stream} >")):
        client.pour([f"XACK {stream} g {entry_id}" for entry_id in ids])


def compare_rates(jobs: int, fields: Callable[[int], str], base: str, other: str) -> None:
    """16 workers and a backlog of 1,000 random keys, with two policies in turn."""
    client, chance, ratios = Client(), random.Random(1), []

    def seconds(stream: str, options: str) -> float:
        client.must(f"XGROUP CREATE {stream} g 0 MKSTREAM")
        client.must(f"XGROUP SETPOLICY {stream} g ACKWAIT {DAY_MS} {options}".strip())
        client.pour(b"".join(encode(f"XADD {stream} * {fields(chance.randrange(1000))}") for _ in range(jobs)))
        began = time.monotonic()
        with multiprocessing.Pool(WORKERS) as pool:
            pool.starmap(work_off, [(PORTS[n % len(PORTS)], stream, f"w{n}") for n in range(WORKERS)], 1)
        took = time.monotonic() - began - 1
        assert count(client, f"{stream} g ACCOUNT", "acknowledged") == jobs
        client.must(f"DEL {stream}")
        return took

    for _round in range(5):
        first, second = seconds("{q}base", base), seconds("{q}other", other)
        ratios.append(first / second)
        print(f"{jobs / first:.0f} jobs per second, and {jobs / second:.0f} with {other}")
    print(f"rate with {other}: {percentile(ratios, 0.5):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")


def ordered(_: Cluster, sizes: argparse.Namespace) -> None:
    compare_rates(sizes.jobs, lambda key: f"key {key} f {VALUE}", "", "ORDERFIELD key")


def paths(_: Cluster, sizes: argparse.Namespace) -> None:
    """Each entry has its key and its type both as fields and at the end of 1 kB of JSON."""
    members = "".join(f'"member{number:02}":"{VALUE}",' for number in range(22))

    def fields(key: int) -> str:
        return f'key {key} type paid body {{{members}"type":"paid","customer":{{"id":{key}}}}}'

    by_field, by_path = "ORDERFIELD key", "ORDERPATH body.customer.id"
    compare_rates(sizes.jobs, fields, by_field, by_path)
    compare_rates(sizes.jobs, fields, f"{by_field} FILTER type=paid", f"{by_path} FILTERPATH body.type=paid")


SCENARIOS = {scenario.__name__: scenario for scenario in (leases, delayed, idle, lateness, ordered, paths)}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=f"{', '.join(SCENARIOS)}; by default all")
    parser.add_argument("--jobs", type=int, default=100_000, help="the backlog of each round of `ordered` and `paths`")
    parser.add_argument("--entries", type=int, default=1_000_000, help="how many leases or delays end at once")
    parser.add_argument("--groups", type=int, default=10_000, help="the groups of the idle cluster")
    parser.add_argument("--idle-seconds", type=float, default=20, help="the length of each of three idle periods")
    parser.add_argument("--samples", type=int, default=500, help="how many retries and delayed entries are timed")
    arguments = parser.parse_args()
    if unknown := set(arguments.scenarios) - set(SCENARIOS):
        parser.error(f"no such scenario: {', '.join(unknown)}. The scenarios are: {', '.join(SCENARIOS)}")
    for name in arguments.scenarios or SCENARIOS:
        with running() as started:
            SCENARIOS[name](started, arguments)
