"""The steps of docs/getting-started/migration.md move Celery, RQ and BullMQ from Redis and back.

Every job runs exactly once.
"""

import os
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
import redis
from conftest import Cluster, free_base_port, program_path, wait_until
from manual import Terminal, blocks

PROGRAM = Path(__file__).with_name("moved_jobs.py")
LIBRARIES = ["celery", "rq", "bullmq"]
DELAY_SECONDS = 15


class Jobs:
    def __init__(self, log: Path) -> None:
        self.log = log
        log.touch()

    def start(self, port: int, *words: int) -> list[subprocess.Popen[bytes]]:
        environment = os.environ | {"RAN": str(self.log), "C_FORCE_ROOT": "1"}
        arguments = [f"redis://127.0.0.1:{port}/0", *map(str, words)]
        return [subprocess.Popen([sys.executable, PROGRAM, name, *arguments], env=environment) for name in LIBRARIES]

    def add(self, port: int, numbers: range, delay: int = 0) -> None:
        assert [producer.wait() for producer in self.start(port, numbers.start, numbers.stop, delay)] == [0, 0, 0]

    def runs(self) -> Counter[str]:
        return Counter(self.log.read_text().splitlines())

    def work_until_done(self, port: int, numbers: range) -> None:
        workers = self.start(port)
        try:
            wait_until(lambda: lines(numbers).keys() <= self.runs().keys())
        finally:
            for worker in workers:
                worker.terminate()
            statuses = [worker.wait(60) for worker in workers]
        assert statuses == [0, 0, 0]


def lines(numbers: range) -> Counter[str]:
    return Counter(f"{library} {number}" for library in LIBRARIES for number in numbers)


@pytest.mark.timeout(400)
def test_every_job_runs_once_across_the_switch_and_the_rollback(tmp_path: Path) -> None:
    switch, rollback = (text for _, text in blocks("docs/getting-started/migration.md#Job queues", "sh"))
    jobs = Jobs(tmp_path / "ran")
    with ExitStack() as stack:
        terminal = stack.enter_context(closing(Terminal(tmp_path)))
        cluster = Cluster(tmp_path, ["--shards", "1"])
        stack.callback(cluster.stop)
        old, new = free_base_port(1), cluster.ports[0]
        _, output = terminal.start(f"exec {program_path('redis-server')} --port {old} --bind 127.0.0.1 --save ''")
        wait_until(lambda: "Ready to accept" in output.read_text())

        def move(command: str) -> str:
            command = command.replace("old:6379", f"127.0.0.1:{old}").replace("new:6379", f"127.0.0.1:{new}")
            # The page offers this flag instead of the key Enter.
            printed = terminal.run(f"{command.strip()} --finish-when-idle 1s")
            assert "Equal" in printed and "Start producers" in printed, printed
            return printed

        jobs.add(old, range(10))
        jobs.work_until_done(old, range(10))
        jobs.add(old, range(10, 20))
        jobs.add(old, range(20, 25), DELAY_SECONDS)
        move(switch)
        jobs.work_until_done(new, range(20))
        jobs.add(new, range(25, 30), DELAY_SECONDS)
        # Redis still has the lists of the jobs that have run meanwhile. Which ones depends on the timing, so add one.
        with redis.Redis(port=old) as client:
            client.rpush("celery-finished", "job")
        assert "that only the target had" in move(rollback)
        jobs.add(old, range(30, 35))
        jobs.work_until_done(old, range(35))
    assert jobs.runs() == lines(range(35))
