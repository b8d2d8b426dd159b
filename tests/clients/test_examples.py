"""The programs in docs/examples store every order once and process it, whatever happens to their node."""

import os
import select
import signal
import socket
import socketserver
import subprocess
import threading
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime, timezone
from pathlib import Path

import pytest
import redis
from conftest import Cluster, Disturbance, wait_until
from example_programs import ENVIRONMENT, EXAMPLES, JEDIS, LANGUAGES, Language, Program, running, stop, urls

# ruff checks Python, with the rest of the repository.
LINTERS = {
    "node": 'for file in *.js; do node --check "$file"; done',
    "go": "gofmt -d .; go vet .",
    "java": 'javac -Xlint:all -Werror -cp "$JEDIS/*" -d "$CLASSES" *.java',
}
JAVA = [language for language in LANGUAGES if language.name == "java"]
OTHERS = [language for language in LANGUAGES if language not in JAVA]


def cases(languages: list[Language]) -> list[object]:
    return [pytest.param(each, id=each.name, marks=[pytest.mark.jedis] if each in JAVA else []) for each in languages]


@pytest.fixture(scope="session")
def builds(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("examples")


@pytest.fixture(params=cases(LANGUAGES))
def language(request: pytest.FixtureRequest) -> Language:
    request.param.require_tools()
    return request.param


@contextmanager
def lossy_proxy(node_port: int) -> Iterator[int]:
    """A port that leads to a node, and closes the connection instead of confirming or delivering an order."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            client, is_adding = self.request, False
            with suppress(OSError), socket.create_connection(("127.0.0.1", node_port)) as node:
                while data := (source := select.select([client, node], [], [])[0][0]).recv(65536):
                    if source is client:
                        is_adding |= b"XADD" in data
                        node.sendall(data)
                    elif is_adding or b"order_id" in data:
                        return
                    else:
                        client.sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


@dataclass
class Application:
    stream: str
    producer: Program
    worker: Program


def wait_for_progress(*apps: Application) -> None:
    counts = [len(app.producer.orders("stored")) + 5 for app in apps]
    for app, count in zip(apps, counts, strict=True):
        app.producer.wait_for("stored", count)
        app.worker.wait_for("processed", count)


def stop_and_check(client: redis.Redis, *apps: Application) -> None:
    def is_drained(app: Application) -> bool:
        [group] = client.xinfo_groups(app.stream)
        return (group["lag"], group["pending"]) == (0, 0)

    stop(*(app.producer for app in apps))
    wait_until(lambda: all(map(is_drained, apps)))
    stop(*(app.worker for app in apps))
    for app in apps:
        stored = [order["order_id"] for _, order in client.xrange(app.stream)]
        assert stored == app.producer.orders("stored")
        assert set(app.worker.orders("processed")) == set(stored)


@contextmanager
def application(language: Language, builds: Path, stream: str, nodes: str) -> Iterator[Application]:
    directory = language.build_in(builds)
    variables = {"RIVERMARK_URLS": nodes, "STREAM": stream, "CLAIM_IDLE_MS": "300"}
    with (
        running(f"exec {language.producer}", directory, **variables) as producer,
        running(f"exec {language.worker}", directory, **variables) as worker,
    ):
        yield Application(stream, producer, worker)


def test_a_reply_is_lost_and_the_node_is_killed(
    language: Language, builds: Path, shared_cluster: Cluster, key: str
) -> None:
    cluster, client = shared_cluster, shared_cluster.client(1)
    disturbance = Disturbance(cluster, "kill -9", victim=0)
    with lossy_proxy(cluster.ports[0]) as proxy, application(language, builds, key, urls(proxy, *cluster.ports)) as app:
        # Both programs have then lost a reply and moved to node 0, and the worker has claimed what it missed.
        wait_for_progress(app)
        try:
            disturbance.strike()
            wait_for_progress(app)
            stop_and_check(client, app)
        finally:
            disturbance.mend()
        for program in (app.producer, app.worker):
            assert program.output().count("trying the next node") >= 2
    assert client.xinfo_stream(key)["iids-duplicates"] >= 1


@pytest.mark.parametrize("languages", [OTHERS, pytest.param(JAVA, marks=pytest.mark.jedis)], ids=["others", "java"])
def test_the_node_is_paused_and_the_next_one_restarted(
    languages: list[Language], builds: Path, shared_cluster: Cluster, key: str
) -> None:
    """Several languages at once, because each waits for its timeout."""
    cluster, client = shared_cluster, shared_cluster.client(2)
    with ExitStack() as stack:
        apps = []
        for language in languages:
            language.require_tools()
            stream = f"{key}:{language.name}"
            client.xgroup_create(stream, "workers", mkstream=True)
            # The XADD that the paused node applies late must be recognized however many orders have followed it.
            client.execute_command("XCFGSET", stream, "IDMP-MAXSIZE", 1)
            apps.append(stack.enter_context(application(language, builds, stream, urls(*cluster.ports))))
        wait_for_progress(*apps)
        os.kill(cluster.pids[0], signal.SIGSTOP)
        try:
            wait_for_progress(*apps)
        finally:
            os.kill(cluster.pids[0], signal.SIGCONT)
        # Node 0 has resumed, so the quorum survives the restart.
        cluster.client(0).exists(key)
        # Without orders the workers are blocked, and a node that shuts down closes their connections.
        for app in apps:
            app.producer.process.send_signal(signal.SIGSTOP)
        os.kill(cluster.pids[1], signal.SIGTERM)
        cluster.restart(1)
        for app in apps:
            app.producer.process.send_signal(signal.SIGCONT)
        wait_for_progress(*apps)
        stop_and_check(client, *apps)


def test_other_errors_are_not_retried(language: Language, builds: Path, shared_cluster: Cluster, key: str) -> None:
    client, last_id = shared_cluster.client(0), 2**64 - 1
    # Jedis parses the parts of an id as signed numbers, so it could not read the reply with the last one.
    ids_left = 0 if language in JAVA else 1
    client.xadd(key, {"order_id": "first"}, id=f"{last_id}-{last_id - ids_left}")
    variables = {"REDIS_URL": urls(shared_cluster.ports[0]), "STREAM": key}
    with running(f"exec {language.producer} 2", language.build_in(builds), **variables) as producer:
        assert producer.process.wait(50) == 1
        assert len(producer.orders("stored")) == ids_left
        assert "exhausted the last possible ID" in producer.output()


@pytest.mark.parametrize("language", cases([each for each in LANGUAGES if each.name in LINTERS]), indirect=True)
def test_linters_find_nothing(language: Language, tmp_path: Path) -> None:
    options = {"cwd": EXAMPLES / language.name, "env": {**ENVIRONMENT, "CLASSES": str(tmp_path), "JEDIS": str(JEDIS)}}
    done = subprocess.run(["sh", "-ec", LINTERS[language.name]], capture_output=True, text=True, check=False, **options)
    # gofmt succeeds even if it prints differences.
    assert (done.returncode, done.stdout) == (0, ""), done.stderr


def test_delayed_jobs_reach_the_worker_once_they_are_due(shared_cluster: Cluster, key: str) -> None:
    cluster, client = shared_cluster, shared_cluster.client(1)
    disturbance = Disturbance(cluster, "kill -9", victim=0)

    def python(arguments: str) -> AbstractContextManager[Program]:
        variables = {"RIVERMARK_URLS": urls(*cluster.ports), "STREAM": key}
        return running(f"exec python3 {arguments}", EXAMPLES / "python", **variables)

    def schedule(seconds: int, order: str) -> None:
        with python(f"delayed_job.py {seconds} {order}") as scheduler:
            assert scheduler.process.wait(60) == 0

    schedule(3600, "later")
    schedule(0, "now")
    with python("worker.py") as worker:
        worker.wait_for("processed", 1)
        try:
            disturbance.strike()
            schedule(2, "soon")
            wait_until(lambda: "soon" in worker.orders("processed"))
            processed = datetime.now(timezone.utc)
        finally:
            disturbance.mend()

    assert [order["order_id"] for _, order in client.execute_command("XRANGE", key, "-", "+", "DELAYED")] == ["later"]
    orders = [order for _, order in client.xrange(key)]
    assert [order["order_id"] for order in orders] == ["now", "soon"]
    assert processed >= datetime.fromisoformat(orders[1]["run_at"])
