"""Job queues run every job that they have accepted, while each node is killed or restarted in turn."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from conftest import Cluster, wait_until

PROGRAM = Path(__file__).with_name("job_queue_program.py")


def url(library: str, port: int) -> str:
    # A slow election must not become a timeout, after which a popped job would be lost.
    return f"redis://127.0.0.1:{port}/0" + ("" if library == "celery" else "?socket_timeout=60")


@contextmanager
def running(worker_ports: dict[str, int], router: int, directory: Path) -> Iterator[Callable[[], None]]:
    """Runs a program for each library, and gives a function that waits for more jobs. Every job must run."""
    programs = {}

    def printed(library: str, word: str) -> set[str]:
        assert programs[library].poll() is None, f"{library} has ended"
        lines = (directory / library).read_text().splitlines()
        return {line.removeprefix(word) for line in lines if line.startswith(word)}

    def wait_for_more_jobs() -> None:
        before = {library: len(printed(library, "ran")) for library in programs}
        wait_until(lambda: all(len(printed(library, "ran")) >= count + 5 for library, count in before.items()))

    def wait_for_backlog(library: str) -> None:
        """On a busy machine, a worker is slower than its producer. So the timeout is for each job."""
        while left := printed(library, "accepted") - printed(library, "ran"):
            print(f"{library} has not run {len(left)} of its jobs, such as{min(left)}")
            wait_until(lambda: left & printed(library, "ran"))
        assert printed(library, "ran") == printed(library, "accepted")

    with ExitStack() as stack:
        for library, port in worker_ports.items():
            output = stack.enter_context((directory / library).open("w"))
            name = f"{{{library}}}{directory.name}"
            command = [sys.executable, PROGRAM, library, url(library, router), name, url(library, port)]
            programs[library] = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output))
            stack.callback(programs[library].kill)
        yield wait_for_more_jobs
        for program in programs.values():
            program.stdin.close()
        wait_until(lambda: all(printed(library, "stopped") for library in programs))
        for library in programs:
            wait_for_backlog(library)


def test_every_accepted_job_runs(shared_cluster: Cluster, router: int, tmp_path: Path) -> None:
    with running(dict.fromkeys(["celery", "bullmq", "docket"], router), router, tmp_path) as wait_for_more_jobs:
        for node in range(len(shared_cluster.ports)):
            shared_cluster.wait_until_all_lead()
            wait_for_more_jobs()
            shared_cluster.kill(node)
            try:
                wait_for_more_jobs()
            finally:
                shared_cluster.restart(node)


def test_workers_without_a_router_outlast_a_rolling_restart(
    shared_cluster: Cluster, router: int, tmp_path: Path
) -> None:
    """Only the producers use the router, so that each knows which jobs were accepted."""
    worker_ports = dict.fromkeys(["celery", "rq", "bullmq"], shared_cluster.ports[0])
    with running(worker_ports, router, tmp_path) as wait_for_more_jobs:
        for node in range(len(shared_cluster.ports)):
            shared_cluster.wait_until_all_lead()
            wait_for_more_jobs()
            os.kill(shared_cluster.pids[node], signal.SIGTERM)
            shared_cluster.restart(node)
        wait_for_more_jobs()
