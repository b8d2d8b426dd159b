"""The commands of docs/operating/backups.md bring back queued jobs after a flush, although producers have gone on."""

import os
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from conftest import wait_until
from manual import Terminal, blocks

PROGRAM = Path(__file__).with_name("moved_jobs.py")


@pytest.mark.timeout(300)
@pytest.mark.usefixtures("redis_cli")
def test_no_new_job_overwrites_a_restored_one(tmp_path: Path) -> None:
    page = blocks("docs/operating/backups.md#Undoing a mistake", "sh")
    merge, *_, restore_the_queue = (text.replace("s3://backups/prod", "archive") for _, text in page)
    ran = tmp_path / "ran"
    ran.touch()
    with ExitStack() as stack:
        terminal = stack.enter_context(closing(Terminal(tmp_path)))
        terminal.start_cluster("rivermark dev")
        program = [sys.executable, PROGRAM, "bullmq", terminal.localize("redis://127.0.0.1:6379/0")]

        def add(first: int, end: int) -> None:
            subprocess.run([*program, str(first), str(end), "0"], check=True)

        add(0, 10)
        _, output = terminal.start("exec rivermark backup --follow archive --every 200ms")
        wait_until(lambda: "the archive is complete" in output.read_text())
        terminal.run("redis-cli FLUSHALL")
        status, printed = terminal.attempt(f"{merge.strip()} --match 'bull:mail:[0-9]*'")
        assert status == 1 and "only a part of the BullMQ queue" in printed, printed
        add(10, 12)
        status, printed = terminal.attempt(merge)
        assert status == 1 and "the BullMQ queue bull:mail is left out" in printed, printed
        add(12, 20)
        terminal.run(restore_the_queue)
        for prefix in ["bull", "old:bull"]:
            worker = subprocess.Popen(program, env=os.environ | {"RAN": str(ran), "BULLMQ_PREFIX": prefix})
            stack.callback(worker.wait, 60)
            stack.callback(worker.terminate)
        wait_until(lambda: len(ran.read_text().splitlines()) >= 20)
    assert sorted(ran.read_text().splitlines()) == sorted(f"bullmq {number}" for number in range(20))


@pytest.mark.timeout(300)
@pytest.mark.usefixtures("redis_cli")
def test_a_join_runs_each_job_of_celery_and_rq_once(tmp_path: Path) -> None:
    _, join = blocks("docs/operating/backups.md#Undoing a mistake", "sh")[0]
    join = join.replace("s3://backups/prod", "archive").strip()
    ran = tmp_path / "ran"
    ran.touch()
    with ExitStack() as stack:
        terminal = stack.enter_context(closing(Terminal(tmp_path)))
        terminal.start_cluster("rivermark dev")
        url = terminal.localize("redis://127.0.0.1:6379/0")

        def add(library: str, first: int, end: int, delay: int = 0) -> None:
            subprocess.run([sys.executable, PROGRAM, library, url, str(first), str(end), str(delay)], check=True)

        add("celery", 0, 20)
        add("rq", 0, 15)
        add("rq", 15, 20, delay=1)
        _, output = terminal.start("exec rivermark backup --follow archive --every 200ms")
        wait_until(lambda: "the archive is complete" in output.read_text())
        terminal.run("redis-cli FLUSHALL")
        add("celery", 20, 22)
        add("rq", 20, 21)
        add("rq", 21, 22, delay=1)
        status, printed = terminal.attempt(join.replace(" --join", ""))
        assert status == 1 and "celery: up to 20 members" in printed, printed
        terminal.run(join)
        for library in ["celery", "rq"]:
            environment = os.environ | {"RAN": str(ran), "PYTHONPATH": str(PROGRAM.parent)}
            worker = subprocess.Popen([sys.executable, PROGRAM, library, url], env=environment)
            stack.callback(worker.wait, 60)
            stack.callback(worker.terminate)
        terminal.run(join)
        wait_until(lambda: len(ran.read_text().splitlines()) >= 44)
        assert "joined" not in terminal.run(join)
        assert terminal.run("redis-cli --raw EXISTS celery rq:queue:default rq:scheduled:default").strip() == "0"
    lines = ran.read_text().splitlines()
    assert [line for line in lines if "celery" in line] == [f"celery {number}" for number in range(22)]
    assert [line for line in lines if "rq" in line][:15] == [f"rq {number}" for number in range(15)]
    assert sorted(line for line in lines if "rq" in line) == sorted(f"rq {number}" for number in range(22))
