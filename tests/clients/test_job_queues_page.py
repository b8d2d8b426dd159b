"""The programs and commands of docs/getting-started/job-queues.md work as written for Celery, RQ and BullMQ."""

import copy
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import redis
from conftest import NODES, PATIENT, ROOT, program_path, wait_until
from manual import PORT_OFFSETS, ROUTER_OFFSET, Terminal, blocks, follow

PAGE = "docs/getting-started/job-queues.md"
ROUTER_PORT = 6390
JOBS = 25
# Each library, and the list in which its jobs wait.
QUEUES = {"Celery": "celery", "RQ": "rq:queue:default", "BullMQ": "bull:mail:wait"}
CHORD = """
from celery import chord
from jobs import work

chord([work.si(1), work.si(2)])(work.si(3)).get(timeout=60)
"""

pytestmark = pytest.mark.usefixtures("redis_cli")
# Celery warns if it runs as root, and if the router closes its subscription after the failover.
IN_CELERY_WARNINGS = "_warn_or_raise_security_error|network:ConnectionError|on_connection_error_after_connected"


class Reader:
    """Follows the page with free ports. Each library's `jobs.py` is in a directory of its own."""

    def __init__(self, terminal: Terminal) -> None:
        self.terminal, self.router = terminal, terminal.base + ROUTER_OFFSET
        # A slow election must not become an error.
        terminal.environment["RIVERMARK_RETRY_MS_MAX"] = "50000"

    def blocks(self, heading: str, language: str) -> list[str]:
        ports = {str(ROUTER_PORT + offset): str(self.router + offset) for offset in PORT_OFFSETS}
        found = blocks(f"{PAGE}#{heading}", language)
        return [re.sub(r"\b\d+\b", lambda number: ports.get(number[0], number[0]), text) for _, text in found]

    def follow(self, heading: str, eventually: tuple[str, ...] = ()) -> None:
        for block in self.blocks(heading, "console"):
            follow(self.terminal, block, {}, eventually)

    def program(self, library: str) -> str:
        return dict(zip(QUEUES, self.blocks("Add jobs", "python"), strict=True))[library]

    def save(self, library: str, program: str) -> Terminal:
        """Returns a terminal in the program's directory, whose background jobs end with those of the first one."""
        terminal = copy.copy(self.terminal)
        terminal.directory = self.terminal.directory / library
        terminal.directory.mkdir()
        (terminal.directory / "jobs.py").write_text(terminal.localize(program))
        return terminal

    def kill_the_leader(self) -> int:
        """Returns the port of the dead node."""
        [script] = self.blocks("Kill the leader", "sh")
        return int(self.terminal.run(f'{script}echo "$port"'))


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Reader]:
    with closing(Terminal(tmp_path)) as terminal:
        yield Reader(terminal)


def start_worker(library: str, terminal: Terminal) -> None:
    [command] = re.findall(rf"^\| {library} \| `(.* &)` \|$", (ROOT / PAGE).read_text(), re.MULTILINE)
    follow(terminal, f"$ {command}\n", {}, ())


def done(terminal: Terminal) -> list[str]:
    path = terminal.directory / "done.txt"
    return path.read_text().split() if path.exists() else []


def leader_port(asked: int) -> int | None:
    with redis.Redis("127.0.0.1", asked, protocol=2, **PATIENT) as client:
        address = client.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    return int(address[1]) if address else None


def replace_once(pattern: str, replacement: str, program: str) -> str:
    program, count = re.subn(pattern, replacement, program, flags=re.MULTILINE)
    assert count == 1, program
    return program


def test_every_job_runs_once_although_the_leader_is_killed(reader: Reader) -> None:
    reader.follow("Start a cluster")
    add, count, status = reader.blocks("Kill the leader", "console")
    listing = f"rivermark queues --address 127.0.0.1:{reader.router + 2000}"
    terminals = {library: reader.save(library, reader.program(library)) for library in QUEUES}
    for terminal in terminals.values():
        follow(terminal, add, {}, ())
    for library, terminal in terminals.items():
        start_worker(library, terminal)
    wait_until(lambda: all(map(done, terminals.values())))

    reader.kill_the_leader()
    assert any(len(done(terminal)) < JOBS for terminal in terminals.values()), "the kill came too late"
    for terminal in terminals.values():
        # However slow the machine is, the next job is not a minute away.
        while (finished := len(done(terminal))) < JOBS:
            wait_until(lambda: len(done(terminal)) > finished)  # noqa: B023
    follow(reader.terminal, status, {}, ("rivermark cluster status",))
    reader.follow("Watch the queues", ("rivermark queues",))
    wait_until(lambda: {*QUEUES.values()} <= {*reader.terminal.run(listing).split()})
    for terminal in terminals.values():
        follow(terminal, count, {}, ())
        log = (terminal.directory / "worker.log").read_text()
        assert not re.search("error|traceback", re.sub(IN_CELERY_WARNINGS, "", log), re.IGNORECASE), log


def test_the_import_copies_the_waiting_jobs(reader: Reader) -> None:
    old, new = reader.router, reader.terminal.base
    _, output = reader.terminal.start(f"exec {program_path('redis-server')} --port {old} --bind 127.0.0.1 --save ''")
    reader.terminal.start_cluster("rivermark dev")
    wait_until(lambda: "Ready to accept" in output.read_text())
    for library in QUEUES:
        follow(reader.save(library, reader.program(library)), reader.blocks("Kill the leader", "console")[0], {}, ())

    [command] = re.findall(r"^ +(rivermark import .*)$", (ROOT / PAGE).read_text(), re.MULTILINE)
    command = command.replace("old:6379", f"127.0.0.1:{old}").replace("new:6379", f"127.0.0.1:{new}")
    assert "Equal" in reader.terminal.run(command)
    with redis.Redis("127.0.0.1", new, **PATIENT) as client:
        assert [client.llen(queue) for queue in QUEUES.values()] == [JOBS] * len(QUEUES)


def test_celery_follows_the_leader_through_sentinel(reader: Reader) -> None:
    reader.terminal.start_cluster("rivermark dev")
    [sentinel] = reader.blocks("Sentinel instead of a router", "python")
    terminal = reader.save("Celery", replace_once(r"^url = .*\napp = .*\n", sentinel, reader.program("Celery")))
    # Without a router, the page's script can ask any node.
    reader.router = terminal.base
    # The leadership of a new cluster settles on node 1. The worker must connect to the node that will be killed.
    wait_until(lambda: leader_port(terminal.base) == terminal.base)
    start_worker("Celery", terminal)
    terminal.run("python3 -c 'import jobs; jobs.work.delay(1).get(timeout=60)'")

    # The worker is idle, because a job that is on its way to the worker could be lost.
    survivors = {terminal.base + node for node in range(NODES)} - {reader.kill_the_leader()}
    wait_until(lambda: {leader_port(port) for port in survivors} <= survivors)
    terminal.run("python3 -c 'import jobs; jobs.work.delay(2).get(timeout=60)'")
    assert done(terminal) == ["1", "2"]


def test_celery_finishes_a_chord_on_three_shards(reader: Reader) -> None:
    reader.terminal.start_cluster("rivermark dev --shards 3")
    reader.router = reader.terminal.base
    [hash_tags] = reader.blocks("Several shards", "python")
    terminal = reader.save("Celery", replace_once(r"^app = .*\n", rf"\g<0>{hash_tags}", reader.program("Celery")))
    start_worker("Celery", terminal)
    terminal.run(f"python3 -c '{CHORD}'")
    assert sorted(done(terminal)) == ["1", "2", "3"]
