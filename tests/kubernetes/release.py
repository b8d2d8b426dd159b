"""A release of the chart as its operator sees it."""

import base64
import json
import time
import urllib.request
from pathlib import Path

import redis
from api import BATCH, CORE, NAMESPACE
from cluster import Cluster
from programs import CHART, Resource, run, wait_until
from redis.backoff import NoBackoff
from redis.retry import Retry

WAIT = ["--wait", "--timeout=300s"]
# All pods share one machine.
COMMON_VALUES = (
    "image.tag=test,placement.machines=preferred,resources.requests.cpu=100m,jobs.resources.requests.cpu=50m"
)


class Release:
    def __init__(self, cluster: Cluster, name: str) -> None:
        self.api, self.directory, self.name = cluster.api, cluster.directory, name
        self.host = f"{name}.{NAMESPACE}.svc.cluster.local"

    def install(self, *values: str, flags: list[str] = WAIT, chart: Path = CHART) -> None:
        settings = [f"--set={value}" for value in (COMMON_VALUES, *values)]
        run("helm", "install", self.name, chart, *flags, "--wait-for-jobs", *settings)

    def upgrade(self, *values: str, flags: list[str] = WAIT) -> str:
        """Returns the notes."""
        settings = [f"--set={value}" for value in values]
        return run("helm", "upgrade", self.name, CHART, "--reset-then-reuse-values", *flags, *settings)

    def upgrade_to_defaults(self) -> None:
        """Keeps no value of earlier revisions."""
        run("helm", "upgrade", self.name, CHART, "--reset-values", *WAIT, f"--set={COMMON_VALUES}")

    def restart(self) -> float:
        """Returns how many seconds the rollout has taken."""
        started = time.monotonic()
        run("kubectl", "rollout", "restart", f"statefulset/{self.name}")
        run("kubectl", "rollout", "status", f"statefulset/{self.name}", "--timeout=300s")
        return time.monotonic() - started

    def remove(self) -> None:
        """With its volumes."""
        run("helm", "uninstall", self.name)
        run("kubectl", "delete", "jobs,pods,pvc", "--wait=false", f"--selector=app.kubernetes.io/instance={self.name}")

    def execute(self, *arguments: str) -> str:
        return run("kubectl", "exec", f"{self.name}-1", "--container=rivermark", "--", "/rivermark", *arguments)

    def selector(self, component: str) -> str:
        return f"app.kubernetes.io/instance={self.name},app.kubernetes.io/component={component}"

    def jobs(self, component: str) -> list[str]:
        """Their uids."""
        jobs = self.api.list(f"{BATCH}/jobs?labelSelector={self.selector(component)}")
        return [job["metadata"]["uid"] for job in jobs]

    def back_up(self, job: str) -> str:
        """Runs the CronJob now, and returns the output of its first attempt."""
        assert not self.api.call("GET", f"{BATCH}/cronjobs/{self.name}-backup")["spec"]["suspend"]
        run("kubectl", "create", "job", job, f"--from=cronjob/{self.name}-backup")
        path = f"{BATCH}/jobs/{job}"
        wait_until(
            "an attempt has ended", lambda: self.api.call("GET", path)["status"].keys() & {"succeeded", "failed"}
        )
        attempts = self.api.list(f"{CORE}/pods?labelSelector=job-name={job}")
        first = min(attempts, key=lambda pod: pod["metadata"]["creationTimestamp"])
        output = run("kubectl", "logs", first["metadata"]["name"], "--all-containers")
        run("kubectl", "delete", "job", job)
        return f"{first['status']['phase']}: {output}"

    def pods(self) -> dict[int, Resource]:
        pods = self.api.list(f"{CORE}/pods?labelSelector={self.selector('node')}")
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

    def secret(self, key: str) -> str:
        return base64.b64decode(self.api.call("GET", f"{CORE}/secrets/{self.name}")["data"][key]).decode()

    def client(self, host: str | None = None, password: str | None = None, **options: object) -> redis.Redis:
        """By default, it goes through the Service."""
        options |= {"socket_timeout": 30, "socket_connect_timeout": 2, "retry": Retry(NoBackoff(), 0), "protocol": 2}
        return redis.Redis(host or self.host, password=password or self.secret("password"), **options)

    def status(self) -> Resource:
        endpoints = self.endpoints()
        if not endpoints:
            raise ConnectionError("no pod is ready")
        with urllib.request.urlopen(f"http://{endpoints[min(endpoints)]}:8379/v1/status", timeout=30) as response:
            return json.load(response)

    def shards(self) -> list[Resource]:
        """Those that hold data."""
        return [shard for shard in self.status()["shards"] if shard["slots"]]

    def settle(self, nodes: int) -> None:
        def is_settled() -> bool:
            status, ids = self.status(), set(range(1, nodes + 1))
            (self.directory / "status.json").write_text(json.dumps(status))
            members = {node["id"] for node in status["nodes"]}
            is_complete = members == set(self.pods()) == set(self.endpoints()) == ids
            return is_complete and status["goal"] is None and status["health"] == "healthy"

        wait_until(f"{nodes} nodes are healthy; see {self.directory}/status.json", is_settled, 240)
