"""The tools and a real Prometheus notice the queues of real libraries that are in trouble, and only those."""

import json
import os
import re
import signal
import subprocess
import sys
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from conftest import BINARY, ROOT, Cluster, free_base_port, program_path, wait_until

PROGRAM = Path(__file__).with_name("backlog_program.py")
KEYS = {"celery": "{}", "rq": "rq:queue:{}", "bullmq": "bull:{}:wait"}

pytestmark = pytest.mark.long


def fetch(port: int, path: str) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=60) as answer:
        return answer.read().decode()


class Site:
    """A cluster with one shard, its Prometheus, and the programs that use it."""

    def __init__(self, stack: ExitStack, directory: Path) -> None:
        self.stack, self.directory = stack, directory
        self.cluster = Cluster(directory, ["--shards", "1"])
        stack.callback(self.cluster.stop)
        self.prometheus = free_base_port(1)

    def start(self, command: list[str]) -> subprocess.Popen:
        log = self.stack.enter_context((self.directory / "programs.log").open("a"))
        process = self.stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True))
        self.stack.callback(kill, process)
        return process

    def run(self, library: str, queue: str, role: str) -> subprocess.Popen:
        return self.start(
            [sys.executable, str(PROGRAM), library, f"redis://127.0.0.1:{self.cluster.base}/0", queue, role]
        )

    def start_prometheus(self, change_rules: Callable[[str], str]) -> None:
        rules = self.directory / "rules.yml"
        rules.write_text(change_rules((ROOT / "deploy/prometheus/rivermark.rules.yml").read_text()))
        targets = [f"127.0.0.1:{port + 2000}" for port in self.cluster.ports]
        config = self.directory / "prometheus.yml"
        settings = {
            "global": {"scrape_interval": "3s", "evaluation_interval": "3s"},
            "rule_files": [str(rules)],
            "scrape_configs": [{"job_name": "rivermark", "static_configs": [{"targets": targets}]}],
        }
        config.write_text(json.dumps(settings))
        flags = [f"--config.file={config}", f"--storage.tsdb.path={self.directory / 'tsdb'}"]
        self.start([program_path("prometheus"), *flags, f"--web.listen-address=127.0.0.1:{self.prometheus}"])

    def query(self, expression: str) -> list[dict]:
        answer = fetch(self.prometheus, f"/api/v1/query?query={urllib.parse.quote(expression)}")
        return json.loads(answer)["data"]["result"]

    def firing(self) -> dict[str, str]:
        alerts = json.loads(fetch(self.prometheus, "/api/v1/alerts"))["data"]["alerts"]
        return {it["labels"]["alertname"]: it["annotations"]["description"] for it in alerts if it["state"] == "firing"}

    def rows(self, node: int = 0) -> dict[str, dict]:
        listing = json.loads(fetch(self.cluster.ports[node] + 2000, "/v1/queues?fold=true"))
        return {row["key"]: row for row in listing["rows"]}

    def causes(self, node: int = 0) -> dict[str, str | None]:
        return {key: row["causes"][0]["cause"] if row["causes"] else None for key, row in self.rows(node).items()}

    def check(self, condition: str) -> int:
        command = [BINARY, "queues", "--address", f"127.0.0.1:{self.cluster.base + 2000}", "--fail-if", condition]
        return subprocess.run(command, capture_output=True, check=False).returncode


def kill(process: subprocess.Popen) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(stack, tmp_path)


@pytest.mark.timeout(600)
def test_every_queue_in_trouble_is_noticed_within_two_minutes(site: Site) -> None:
    # The rules' own tests check how long the alerts wait.
    site.start_prometheus(lambda rules: re.sub(r"for: \d+m", "for: 5s", rules))
    expected, workers = {}, []
    for library, key in KEYS.items():
        for name, cause in [("dead", "workers-stopped"), ("typo", "no-worker")]:
            assert site.run(library, f"{library}-{name}", "200").wait() == 0
            expected[key.format(f"{library}-{name}")] = cause
        workers.append(site.run(library, f"{library}-dead", "work"))
        site.run(library, f"{library}-slow", "work")
        site.run(library, f"{library}-slow", "steady")
        expected[key.format(f"{library}-slow")] = "slow-workers"
    wait_until(lambda: sum(row["was_popped"] for row in site.rows().values()) == 2 * len(KEYS))
    for worker in workers:
        kill(worker)
    deadline = time.monotonic() + 120
    while site.causes() != expected:
        assert time.monotonic() < deadline, site.rows()
        time.sleep(1)

    assert {row["jobs"]["waiting"] for key, row in site.rows().items() if "typo" in key} == {200}
    page = fetch(site.cluster.base + 2000, "/")
    assert "Consumers need attention" in page and "6 queues have jobs that no worker takes" in page
    assert [site.check(it) for it in ["state=stalled", "state=behind", "state=paused", "failed>0"]] == [1, 1, 0, 0]
    wait_until(lambda: "rq:queue:rq-dead" in site.firing().get("RivermarkQueueStalled", ""))
    wait_until(lambda: "celery-slow" in site.firing().get("RivermarkQueueGrows", ""))

    # The programs end with their node, so only the queues without workers are sure to keep their states.
    unserved = {key: cause for key, cause in expected.items() if "slow" not in key}
    time.sleep(11)
    for node in [1, 2, 0]:
        site.cluster.kill(node)
        assert site.causes((node + 1) % 3).items() >= unserved.items()
        site.cluster.restart(node)
    for node in range(3):
        site.cluster.kill(node)
    # A node answers only once a majority is back.
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(site.cluster.restart, range(3)))
    site.cluster.client().set("probe", 1)
    assert site.causes().items() >= unserved.items()


@pytest.mark.timeout(900)
def test_healthy_workers_raise_no_alert_in_ten_minutes(site: Site) -> None:
    site.start_prometheus(lambda rules: rules)
    for library in KEYS:
        site.run(library, library, "work")
    wait_until(lambda: sum(row["waiting"] > 0 for row in site.rows().values()) == len(KEYS))
    for library in KEYS:
        site.run(library, library, "mixed")
    end = time.monotonic() + 600
    while time.monotonic() < end:
        assert site.causes() == {key.format(library): None for library, key in KEYS.items()}, site.rows()
        time.sleep(2)

    rows = site.rows().values()
    assert all(row["jobs"]["delayed"] > 0 and row["removed_per_second"] > 0 for row in rows), rows
    assert site.query('count_over_time(rivermark_queue_states{state="stalled"}[15m]) > 10')
    assert site.query('count_over_time(ALERTS{alertname=~".*(Queue|Workers).*"}[15m])') == []
