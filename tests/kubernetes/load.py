"""The programs of a release's users: writers of streams, and RQ with its workers."""

import os
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path

import redis
import rq
from programs import wait_until
from release import Release

STREAMS = 4
WRITES_MAX = 20_000
OUTAGE_SECONDS_MAX = 120


def job(path: str, number: int) -> None:
    with Path(path).open("a") as done:
        print(number, file=done)


class Load:
    """Writes numbered entries and adds numbered jobs through the Service, and keeps track of what was acknowledged."""

    def __init__(self, release: Release, has_jobs: bool = True) -> None:
        """RQ needs a cluster of one shard."""
        self.release, self.password = release, release.secret("password")
        self.done = release.directory / "done.txt"
        self.done.touch()
        self.written = {f"stream-{index}": 0 for index in range(STREAMS)} | ({"jobs": 0} if has_jobs else {})
        self.errors: list[str] = []
        self.longest_wait = 0.0
        self.workers: list[subprocess.Popen[bytes]] = []
        self.stopped = threading.Event()
        self.writing = {name: threading.Lock() for name in self.written}
        self.threads = [threading.Thread(target=self.write, args=(name,), daemon=True) for name in self.written]
        for thread in self.threads:
            thread.start()

    def start_worker(self, host: str, wrapper: Sequence[str] = ()) -> None:
        url = f"redis://:{self.password}@{host}:6379"
        command = [*wrapper, sys.executable, "-m", "rq.cli", "worker", "--url", url, "-w", "rq.SimpleWorker"]
        with (self.release.directory / "workers.log").open("a") as log:
            environment = os.environ | {"PYTHONPATH": str(Path(__file__).parent)}
            self.workers.append(subprocess.Popen(command, stdout=log, stderr=log, env=environment))

    def stop_workers(self) -> None:
        # RQ drops a job if the signal arrives just after the worker has taken it.
        with self.writing["jobs"]:
            self.check()
            for worker in self.workers:
                worker.terminate()
                worker.wait(60)
        self.workers.clear()

    def write(self, name: str) -> None:
        client, password = None, None
        while self.written[name] < WRITES_MAX and not self.stopped.wait(0.5 if name == "jobs" else 0.2):
            with self.writing[name]:
                number, started = self.written[name], time.monotonic()
                while True:
                    if client is None or password != self.password:
                        password = self.password
                        client = self.release.client(password=password)
                    try:
                        self.add(client, name, number)
                        break
                    except redis.RedisError as error:
                        is_broken = type(error) in (redis.ConnectionError, redis.TimeoutError)
                        if not is_broken or time.monotonic() - started > OUTAGE_SECONDS_MAX:
                            self.errors.append(f"{name}: {error!r}")
                            return
                        time.sleep(0.1)
                self.written[name] += 1
            self.longest_wait = max(self.longest_wait, time.monotonic() - started)

    def add(self, client: redis.Redis, name: str, number: int) -> None:
        if name == "jobs":
            rq.Queue(connection=client).enqueue(job, str(self.done), number, result_ttl=0)
        else:
            client.execute_command("XADD", name, "IDMP", "load", number, "*", "n", number)

    def check_streams(self, release: Release, written: dict[str, int]) -> None:
        """Each acknowledged entry is there once, and in order."""
        client = release.client()
        for name in written.keys() - {"jobs"}:
            numbers = [int(fields[b"n"]) for _, fields in client.xrange(name)]
            assert len(numbers) >= written[name] > 0
            assert numbers == list(range(len(numbers)))

    def check(self) -> None:
        """Nothing that was acknowledged so far is lost, and no worker has quit."""
        written = dict(self.written)
        print(f"\n{sum(written.values())} writes so far, longest wait {self.longest_wait:.1f} s")
        self.longest_wait = 0.0
        assert not self.errors
        assert [worker.poll() for worker in self.workers] == [None] * len(self.workers), "see workers.log"
        self.check_streams(self.release, written)
        jobs = set(range(written.get("jobs", 0)))
        wait_until("all jobs have run", lambda: jobs <= set(map(int, self.done.read_text().split())), 60)

    def stop(self) -> None:
        self.stopped.set()
        for thread in self.threads:
            thread.join()
        if "jobs" in self.written:
            self.stop_workers()
        else:
            self.check()
