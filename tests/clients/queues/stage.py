"""Runs stories at the same time on one cluster, so that they share one failover and its 15 s without lease ends."""

import itertools
import json
import os
import queue
import subprocess
import sys
import tempfile
import threading
import time
import traceback
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis
from conftest import Cluster, wait_until
from redis.crc import key_slot

GROUP = "workers"
HOUR_MS = 3_600_000
HOLD_MS = 15_000
# What a busy machine may add to a time that the manual promises, besides its stalls. Lower bounds get no allowance.
SLACK_MS = 4_000
STALL_MS_MIN = 100
TIMEOUT = 60
FIELDS = {"do": "report"}


def now_ms() -> float:
    return time.time() * 1000


def sleep_until(at_ms: float) -> None:
    time.sleep(max(0, at_ms - now_ms()) / 1000)


def ms_of(entry_id: str) -> int:
    return int(entry_id.split("-")[0])


def set_policy(client: redis.Redis, stream: str, options: str, group: str = GROUP) -> None:
    """What an operator does before the program starts."""
    client.xgroup_create(stream, group, id="0", mkstream=True)
    client.execute_command("XGROUP", "SETPOLICY", stream, group, *options.split())


def policy(client: redis.Redis, *stream_and_group: str) -> dict[str, Any]:
    reply = client.execute_command("XINFO", "POLICY", *stream_and_group)
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def read(client: redis.Redis, stream: str, consumer: str, group: str = GROUP, **options: int) -> list[str]:
    """The ids that `>` delivers."""
    reply = client.xreadgroup(group, consumer, {stream: ">"}, **options)
    return [entry_id for entry_id, _ in reply[0][1]] if reply else []


def add(client: redis.Redis, stream: str, count: int) -> list[str]:
    with client.pipeline(transaction=False) as pipeline:
        for number in range(count):
            pipeline.xadd(stream, {"n": number})
        return pipeline.execute()


def in_background(function: Callable[..., Any], *arguments: object) -> Future:
    """Unlike an executor's, the thread does not keep a failed test from ending."""
    future = Future()

    def run() -> None:
        try:
            future.set_result(function(*arguments))
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


@contextmanager
def new_cluster(nodes: int, shards: int) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="rivermark-queues-") as directory:
        cluster = Cluster(directory, ("--shards", str(shards)), nodes=nodes)
        try:
            yield cluster
            cluster.check_replicas()
        finally:
            cluster.stop()


@dataclass(frozen=True)
class Shard:
    id: int
    # A hash tag that puts a key on this shard.
    tag: str
    replicas: list[int]
    leader: int | None
    term: int


def shards(cluster: Cluster, node: int = 0) -> list[Shard]:
    """The stream shards, with nodes numbered from 0."""

    def tag(slots: str) -> str:
        first, last = map(int, slots.split()[0].split("-"))
        return next(f"{{{n}}}" for n in itertools.count() if first <= key_slot(b"%d" % n) <= last)

    with urllib.request.urlopen(
        f"http://127.0.0.1:{cluster.ports[node] + 2000}/v1/status", timeout=TIMEOUT
    ) as response:
        rows = [row for row in json.load(response)["shards"] if "-" in row["slots"]]
    return [
        Shard(
            row["id"],
            tag(row["slots"]),
            [replica["node"] - 1 for replica in row["replicas"]],
            row["leader"] - 1 if row["leader"] else None,
            row["term"],
        )
        for row in rows
    ]


class Worker:
    """A process of worker.py."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process, self.lines = process, queue.SimpleQueue()
        in_background(lambda: [self.lines.put(line.strip()) for line in itertools.chain(process.stdout, ["exited"])])

    def next_line(self) -> str:
        return self.lines.get(timeout=TIMEOUT)

    def lines_so_far(self) -> list[str]:
        return [self.lines.get() for _ in range(self.lines.qsize())]


class Stalls:
    """Measures for how long the machine has kept a thread from running or from syncing a file, as it would a node."""

    def __init__(self, directory: Path) -> None:
        self.is_closed = threading.Event()
        # The total, and when the current sync was due.
        self.state = 0.0, now_ms()
        self.watcher = in_background(self.watch, directory)

    def watch(self, directory: Path) -> None:
        with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
            while not self.is_closed.wait(max(0, self.state[1] - now_ms()) / 1000):
                file.write(b".")
                os.fdatasync(file)
                self.state = self.total_ms(), now_ms() + 50

    def total_ms(self) -> float:
        total, due = self.state
        late = now_ms() - due
        return total + late if late >= STALL_MS_MIN else total

    def close(self) -> None:
        self.is_closed.set()
        self.watcher.result()


class Stage:
    """The shard on which stories take place, and the point at which all of them let its leader be killed.

    Leadership moves on a busy machine. So where a leader will be killed, clients use a node without a replica of the
    shard, which needs a cluster of four.
    """

    def __init__(self, cluster: Cluster, stories: int, kills: bool, stalls: Stalls) -> None:
        self.cluster, self.kills, self.killed, self.stalls = cluster, kills, None, stalls
        self.shard, *self.other_shards = shards(cluster)
        outsiders = [node for node in range(len(cluster.ports)) if node not in self.shard.replicas]
        self.nodes = outsiders * 2 if kills and outsiders else self.shard.replicas[:2]
        self.prepared = threading.Barrier(stories, timeout=TIMEOUT)
        self.vulnerable = threading.Barrier(stories, self.kill, TIMEOUT)

    def status(self) -> Shard:
        return shards(self.cluster, self.nodes[0])[0]

    def leader(self) -> int:
        """Waits until the shard has one."""
        seen = []
        wait_until(lambda: seen.append(self.status().leader) or seen[-1] not in (None, self.killed))
        return seen[-1]

    def kill(self) -> None:
        if self.kills:
            self.killed = self.leader()
            self.cluster.kill(self.killed)

    @contextmanager
    def before_the_kill(self) -> Iterator[None]:
        """Waits for the other stories, runs the block, and then kills the leader. Each story uses it once."""
        self.prepared.wait()
        yield
        self.vulnerable.wait()

    def abort(self) -> None:
        self.prepared.abort()
        self.vulnerable.abort()

    def key(self, name: str) -> str:
        return f"{self.shard.tag}{name}"

    def key_on_another_shard(self, name: str) -> str:
        return f"{self.other_shards[0].tag}{name}"

    @property
    def ports(self) -> list[int]:
        """Two ports for clients."""
        return [self.cluster.ports[node] for node in self.nodes]

    def client(self, side: int = 0) -> redis.Redis:
        return self.cluster.client(self.nodes[side], socket_timeout=2 * TIMEOUT)

    def time_ms(self) -> int:
        """The shard's time, from which leases and waits count. It can lag behind the machine's clock."""
        return ms_of(self.client().xadd(self.key("clock"), FIELDS))

    def slack_ms(self) -> float:
        return SLACK_MS + self.stalls.total_ms()

    def hold_ms(self) -> int:
        """How much later leases may end, because of an election that the test or a busy machine has caused."""
        return 0 if self.status().term == self.shard.term else HOLD_MS + SLACK_MS

    def wait_for_a_lease_to_end(self, name: str, ack_wait_ms: int) -> None:
        """Waits for at least this long, and until a new leader ends leases again."""
        client, stream = self.client(), self.key(f"{name}:canary")
        set_policy(client, stream, f"ACKWAIT {ack_wait_ms} BACKOFF 0")
        entry_id = client.xadd(stream, FIELDS)
        for _ in range(2):
            assert read(client, stream, "canary", block=TIMEOUT * 1000) == [entry_id]
        client.xack(stream, GROUP, entry_id)

    @contextmanager
    def worker(self, behaviour: str, stream: str) -> Iterator[Worker]:
        program = Path(__file__).with_name("worker.py")
        command = [sys.executable, "-u", program, behaviour, str(self.ports[1]), stream, GROUP]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                yield Worker(process)
            finally:
                process.kill()


Story = Callable[[Stage], None]


def perform(cluster: Cluster, stories: list[Story], kills: bool) -> None:
    """Runs the stories at the same time, and then restarts the node that was killed."""

    def failure_of(story: Story) -> str | None:
        try:
            return story(stage)
        except Exception as error:
            stage.abort()
            is_consequence = isinstance(error, threading.BrokenBarrierError)
            return f"{story.__name__}: {'stopped with the others' if is_consequence else traceback.format_exc()}"

    with closing(Stalls(cluster.data_dir)) as stalls:
        stage = Stage(cluster, len(stories), kills, stalls)
        failures = [future.result() for future in [in_background(failure_of, story) for story in stories]]
    assert not any(failures), "\n".join(filter(None, failures))
    if stage.killed is not None:
        cluster.restart(stage.killed)
