"""Celery, BullMQ and pydocket run every job that they have accepted, while each node is killed in turn."""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from conftest import Cluster, wait_until

PROGRAM = Path(__file__).with_name("job_queue_program.py")
LIBRARIES = ["celery", "bullmq", "docket"]


def test_every_accepted_job_runs(shared_cluster: Cluster, router: int, tmp_path: Path) -> None:
    programs = {}

    def printed(library: str, word: str) -> set[str]:
        assert programs[library].poll() is None, f"{library} has ended"
        lines = (tmp_path / library).read_text().splitlines()
        return {line.removeprefix(word) for line in lines if line.startswith(word)}

    def wait_for_more_jobs() -> None:
        before = {library: len(printed(library, "ran")) for library in LIBRARIES}
        wait_until(lambda: all(len(printed(library, "ran")) >= count + 5 for library, count in before.items()))

    with ExitStack() as stack:
        for library in LIBRARIES:
            output = stack.enter_context((tmp_path / library).open("w"))
            # A slow election must not become a timeout, after which a popped job would be lost.
            url = f"redis://127.0.0.1:{router}/0" + ("" if library == "celery" else "?socket_timeout=60")
            command = [sys.executable, PROGRAM, library, url, f"{{{library}}}"]
            programs[library] = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output))
            stack.callback(programs[library].kill)
        for node in range(len(shared_cluster.ports)):
            shared_cluster.wait_until_all_lead()
            wait_for_more_jobs()
            shared_cluster.kill(node)
            try:
                wait_for_more_jobs()
            finally:
                shared_cluster.restart(node)
        for program in programs.values():
            program.stdin.close()
        wait_until(lambda: all(printed(library, "stopped") for library in LIBRARIES))
        wait_until(lambda: all(printed(library, "accepted") == printed(library, "ran") for library in LIBRARIES))
