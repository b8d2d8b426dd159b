"""Dramatiq and huey need only the address of a cluster that was started without flags."""

from contextlib import closing
from pathlib import Path

import pytest
from conftest import wait_until
from manual import Terminal

JOBS = 20
DRAMATIQ = """
import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

url = "redis://127.0.0.1:6379?socket_timeout=60"
broker = RedisBroker(url=url)
broker.add_middleware(Results(backend=RedisBackend(url=url)))
dramatiq.set_broker(broker)
task = dramatiq.actor(store_results=True)
add = lambda number: work.send(number)
result = lambda job: job.get_result(block=True, timeout=60_000)
"""
HUEY = """
from huey import RedisHuey

queue = RedisHuey(url="redis://127.0.0.1:6379?socket_timeout=60")
task = queue.task()
add = lambda number: work(number)
result = lambda job: job.get(blocking=True, timeout=60)
"""
WORK = """

@task
def work(number):
    with open("done.txt", "a") as done:
        print(number, file=done)
    return number + 1
"""


@pytest.mark.parametrize(
    ("program", "worker"),
    [(DRAMATIQ, "dramatiq jobs --processes 2 --threads 2"), (HUEY, "huey_consumer jobs.queue --workers 2")],
    ids=["Dramatiq", "huey"],
)
def test_every_job_runs_once(tmp_path: Path, program: str, worker: str) -> None:
    with closing(Terminal(tmp_path)) as terminal:
        terminal.start_cluster("cargo dev")
        (tmp_path / "jobs.py").write_text(terminal.localize(program) + WORK)
        running, _ = terminal.start(f"exec {worker}")
        script = f"from jobs import *; print([*map(result, [add(number) for number in range({JOBS})])])"
        assert terminal.run(f"python3 -c '{script}'") == f"{[*range(1, JOBS + 1)]}\n"
        running.terminate()
        wait_until(lambda: running.poll() is not None)
    assert sorted(map(int, (tmp_path / "done.txt").read_text().split())) == [*range(JOBS)]
