"""A release of the chart as its operator sees it, and clients that write to it."""

import json
import threading
import time
import urllib.request
import uuid
from collections.abc import Callable
from pathlib import Path

import redis
from containers import secret
from control_plane import BATCH, CORE, Api, Resource, wait_until
from programs import CHART, run
from redis.backoff import NoBackoff
from redis.retry import Retry

WAIT = ["--wait", "--timeout=150s"]
STREAMS = 12
WRITES_MAX = 20_000


class Release:
    def __init__(self, api: Api, directory: Path, name: str) -> None:
        self.api, self.directory, self.name = api, directory, name

    def install(self, *values: str, flags: list[str] = WAIT, chart: Path = CHART) -> None:
        settings = [f"--set={value}" for value in ("preStopSeconds=1", *values)]
        run("helm", "install", self.name, chart, *flags, "--wait-for-jobs", *settings)

    def upgrade(self, *values: str, flags: list[str] = WAIT) -> None:
        run("helm", "upgrade", self.name, CHART, "--reset-then-reuse-values", *flags, *(f"--set={v}" for v in values))

    def remove(self) -> None:
        """With its volumes."""
        run("helm", "uninstall", self.name)
        run("kubectl", "delete", "jobs,pods,pvc", f"--selector=app.kubernetes.io/instance={self.name}")

    def jobs(self, component: str) -> list[str]:
        """Their uids."""
        selector = f"app.kubernetes.io/instance={self.name},app.kubernetes.io/component={component}"
        return [job["metadata"]["uid"] for job in self.api.list(f"{BATCH}/jobs?labelSelector={selector}")]

    def back_up(self, job: str) -> bool:
        """Whether the CronJob would take a backup now."""
        assert not self.api.call("GET", f"{BATCH}/cronjobs/{self.name}-backup")["spec"]["suspend"]
        run("kubectl", "create", "job", job, f"--from=cronjob/{self.name}-backup")

        def status() -> Resource:
            return self.api.call("GET", f"{BATCH}/jobs/{job}")["status"]

        wait_until("an attempt has ended", lambda: status().keys() & {"succeeded", "failed"})
        has_succeeded = "succeeded" in status()
        run("kubectl", "delete", "job", job)
        return has_succeeded

    def pods(self) -> dict[int, Resource]:
        selector = f"app.kubernetes.io/instance={self.name},app.kubernetes.io/component=node"
        pods = self.api.list(f"{CORE}/pods?labelSelector={selector}")
        return {int(pod["metadata"]["name"].rsplit("-", 1)[1]): pod for pod in pods}

    def uids(self) -> dict[int, str]:
        return {node: pod["metadata"]["uid"] for node, pod in self.pods().items()}

    def endpoints(self) -> dict[int, str]:
        """The nodes to which the Service sends clients."""
        pods = {node: pod for node, pod in self.pods().items() if "deletionTimestamp" not in pod["metadata"]}
        return {
            node: pod["status"]["podIP"]
            for node, pod in pods.items()
            if any((c["type"], c["status"]) == ("Ready", "True") for c in pod["status"].get("conditions", []))
        }

    def password(self) -> str:
        return secret(self.api, self.name)["password"]

    def client(self, address: str) -> redis.Redis:
        retry = Retry(NoBackoff(), 0)
        return redis.Redis(address, password=self.password(), socket_timeout=30, retry=retry, protocol=2)

    def status(self) -> Resource:
        endpoints = self.endpoints()
        if not endpoints:
            raise ConnectionError("no pod is ready")
        with urllib.request.urlopen(f"http://{endpoints[min(endpoints)]}:8379/v1/status", timeout=30) as response:
            return json.load(response)

    def settle(self, nodes: int) -> None:
        def is_settled() -> bool:
            status, ids = self.status(), set(range(1, nodes + 1))
            (self.directory / "status.json").write_text(json.dumps(status))
            members = {node["id"] for node in status["nodes"]}
            is_complete = members == set(self.pods()) == set(self.endpoints()) == ids
            return is_complete and status["goal"] is None and status["health"] == "healthy"

        wait_until(f"{nodes} nodes are healthy; see {self.directory}/status.json", is_settled, 60)


class Load:
    """Writes numbered entries through every endpoint, and checks afterwards that each is there once and in order."""

    def __init__(self, release: Release) -> None:
        self.release, self.stopped = release, threading.Event()
        self.written = {f"{uuid.uuid4()}": 0 for _ in range(STREAMS)}
        self.errors: list[str] = []
        self.disconnected: list[int] = []
        self.not_serving: list[int] = []
        self.longest_wait = 0.0
        self.endpoints = release.endpoints()
        self.threads = [threading.Thread(target=self.guard, args=(self.watch,))]
        self.threads += [threading.Thread(target=self.guard, args=(self.write, *w)) for w in enumerate(self.written)]

    def __enter__(self) -> "Load":
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        self.stopped.set()
        for thread in self.threads:
            thread.join()
        print(
            f"\n{sum(self.written.values())} writes, longest wait {self.longest_wait:.3f} s, errors {self.errors[:3]},",
            f"disconnected from {sorted(set(self.disconnected))}, /servingz failed on {sorted(set(self.not_serving))}",
        )
        if failure is None:
            assert not self.errors
            client = self.release.client(next(iter(self.release.endpoints().values())))
            for stream, count in self.written.items():
                assert count > 0
                assert [int(fields[b"n"]) for _, fields in client.xrange(stream)] == list(range(count))

    def guard(self, work: Callable[..., None], *arguments: object) -> None:
        try:
            work(*arguments)
        except Exception as error:
            self.errors.append(repr(error))

    def watch(self) -> None:
        while not self.stopped.wait(0.25):
            self.endpoints = self.release.endpoints()
            for node, address in self.endpoints.items():
                try:
                    urllib.request.urlopen(f"http://{address}:8379/servingz", timeout=30).close()
                except OSError:
                    self.not_serving.append(node)

    def write(self, index: int, stream: str) -> None:
        client, node = None, 0
        while self.written[stream] < WRITES_MAX and not self.stopped.wait(0.1):
            number, started = self.written[stream], time.monotonic()
            for attempt in range(100):
                # Half of the clients keep their connection, and the others find new pods.
                if client is None or (index % 2 and number % 20 == 0):
                    endpoints = sorted(self.endpoints.items())
                    node, address = endpoints[(index // 2 + attempt) % len(endpoints)]
                    client = self.release.client(address)
                try:
                    client.execute_command("XADD", stream, "IDMP", "load", number, "*", "n", number)
                    break
                except (redis.ConnectionError, redis.TimeoutError):
                    self.disconnected.append(node)
                    client = None
            else:
                raise ConnectionError("no endpoint accepts a write")
            self.written[stream] += 1
            self.longest_wait = max(self.longest_wait, time.monotonic() - started)
