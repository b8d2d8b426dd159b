"""The commands of docs/operating/standby.md run as written, while programs work and the first site is killed."""

import json
import re
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import count, pairwise
from pathlib import Path

import redis
from conftest import NODES, ROOT, Cluster, wait_until
from manual import Terminal, blocks
from redis.backoff import NoBackoff
from redis.retry import Retry

CUSTOMERS = 5
JOBS_MAX = 20_000


class Programs:
    """A producer, and ordered workers that take a lock for each job."""

    def __init__(self) -> None:
        self.numbers = count()
        self.acknowledged_at: dict[int, float] = {}
        self.processed: list[int] = []

    def produce(self, client: redis.Redis) -> None:
        number = next(self.numbers)
        assert number < JOBS_MAX
        client.xadd("orders", {"customer": number % CUSTOMERS, "number": number})
        self.acknowledged_at[number] = time.time() * 1000
        time.sleep(0.01)

    def work(self, client: redis.Redis) -> None:
        name = threading.current_thread().name
        for _, jobs in client.xreadgroup("billing", name, {"orders": ">"}, count=1, block=100):
            for entry_id, fields in jobs:
                with suppress(redis.exceptions.LockError), client.lock(f"lock:{fields['customer']}", timeout=2):
                    self.processed.append(int(fields["number"]))
                client.xack("orders", "billing", entry_id)

    @contextmanager
    def running(self, site: Cluster, *steps: Callable[[redis.Redis], None]) -> Iterator[None]:
        is_over = threading.Event()

        def repeat(step: Callable[[redis.Redis], None]) -> None:
            client = site.client(username="app", password="secret", protocol=2, retry=Retry(NoBackoff(), 0))
            while not is_over.is_set():
                try:
                    step(client)
                except redis.RedisError:
                    time.sleep(0.1)

        threads = [threading.Thread(target=repeat, args=(step,)) for step in steps]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            is_over.set()
            for thread in threads:
                thread.join()


def stored(site: Cluster) -> list[int]:
    return [int(fields["number"]) for _, fields in site.client(protocol=2).xrange("orders")]


def is_drained(site: Cluster) -> bool:
    client = site.client(protocol=2)
    [group] = client.xinfo_groups("orders")
    return group["pending"] == 0 and group["last-delivered-id"] == client.xinfo_stream("orders")["last-generated-id"]


def assert_in_order(before: list[int], after: list[int], entries: list[int]) -> None:
    """A customer's jobs may begin again at an earlier one after the failover, but none is skipped."""
    for customer in range(CUSTOMERS):
        own = [number for number in entries if number % CUSTOMERS == customer]
        first, second = ([own.index(number) for number in log if number in own] for log in (before, after))
        assert second[0] <= first[-1] + 1
        for positions in (first, second):
            assert all(later - earlier in (0, 1) for earlier, later in pairwise(positions)), positions


def test_the_drill(tmp_path: Path) -> None:
    with ExitStack() as stack:
        sites = {}
        for name in ("east", "west"):
            (tmp_path / name).mkdir()
            sites[name] = Cluster(tmp_path / name)
            stack.callback(lambda name=name: sites[name].stop())
        terminal = stack.enter_context(closing(Terminal(tmp_path)))
        drill(sites, terminal)


def drill(sites: dict[str, Cluster], terminal: Terminal) -> None:
    def localize(text: str) -> str:
        return re.sub(r"(east|west):(\d+)", lambda it: f"127.0.0.1:{sites[it[1]].base + int(it[2]) - 6379}", text)

    def start_follower(command: str) -> Callable[[], None]:
        process, output = terminal.start(
            f"RIVERMARK_SOURCE_PASSWORD=PASSWORD exec {command.replace('//', '//reader@')}"
        )
        wait_until(lambda: process.poll() is not None or "The copy is complete" in output.read_text())
        assert process.poll() is None, output.read_text()
        return process.kill

    east, west = sites.values()
    commands = [localize(block) for _, block in blocks("docs/operating/standby.md", "sh")]
    follow, status, promote, resync, add, follow_back, move_back = commands
    [reader] = re.findall("ACL SETUSER reader .*", (ROOT / "docs/operating/standby.md").read_text())
    for line in (
        reader,
        "ACL SETUSER app on >secret ~* +@all",
        "XDEFAULT SET orders ACKWAIT 10000 BACKOFF 0 ORDERFIELD customer",
        "XGROUP CREATE orders billing 0 MKSTREAM",
        "SET lock:report ann EX 3600",
    ):
        east.client().execute_command(*line.split())

    programs = Programs()
    workers = [programs.work] * 3
    with programs.running(east, programs.produce, *workers):
        kill_follower = start_follower(follow)
        assert "is a standby of" in terminal.run(status)
        wait_until(lambda: len(programs.processed) > 100 and len(stored(west)) > 100)
        kill_follower()
        enough = len(programs.acknowledged_at) + 10
        wait_until(lambda: len(programs.acknowledged_at) > enough)
        for node in range(NODES):
            east.kill(node)
    east.stop()
    before, programs.processed = programs.processed, []

    [complete_at] = re.findall(r"\((\d+) ms\)", terminal.run(promote))
    promised = {number for number, at in programs.acknowledged_at.items() if at < int(complete_at)}
    assert promised
    assert promised <= set(stored(west))
    assert not west.client().lock("lock:report").acquire(blocking=False)
    with programs.running(west, *workers):
        with programs.running(west, programs.produce):
            wait_until(lambda: len(programs.acknowledged_at) > enough + 100)
        wait_until(lambda: is_drained(west))
    assert_in_order(before, programs.processed, stored(west))

    sites["east"] = east = Cluster(east.data_dir, base=east.base)
    unseen = set(stored(east)) - set(stored(west))
    assert f"Saved {len(unseen)} entries" in terminal.run(resync)
    lines = (terminal.directory / "unseen.jsonl").read_text().splitlines()
    assert {int(dict(json.loads(line)["fields"])["number"]) for line in lines} == unseen
    terminal.run(add)
    start_follower(follow_back)
    assert "nothing that the source lacks" in terminal.run(move_back)
    with programs.running(east, *workers):
        wait_until(lambda: is_drained(east))

    copies = Counter(stored(east))
    assert all(copies[number] == 1 for number in programs.acknowledged_at)
    assert set(before + programs.processed) >= set(programs.acknowledged_at)
    east.check_replicas()
