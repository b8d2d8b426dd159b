"""A real three-node cluster for the tests, and ways to disturb it."""

import json
import os
import pathlib
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import urllib.request

import pytest
import redis

ROOT = pathlib.Path(__file__).resolve().parents[2]
BINARY = os.environ.get("RIVERMARK_BIN", str(ROOT / "target/debug/rivermark"))
NODES = 3
HISTORY_MEMORY = os.environ.get("RIVERMARK_TEST_HISTORY_MEMORY")
PATIENT = {"socket_timeout": 60, "socket_connect_timeout": 60}
"""For every client of redis-py. Its default is 5 s, after which it fails, or sends a write a second time."""
RETRIES = 600
"""With pauses of 0.1 s, a client waits a minute for its node to come back."""


HELD = []
"""Sockets at 127.0.0.2, where no node listens. They keep other tests from the same ports (tests/harness/ports.rs)."""


def free_base_port(nodes=NODES, others=()):
    """A base port for which the RESP, HTTP and RPC ports of all nodes are free, also those at the `others` distances."""
    for _ in range(200):
        # Even the RPC ports are below the range from which the kernel takes ports for outgoing connections.
        # All are above those of tests/released.
        base = random.randint(17000, 22000)
        held = []
        try:
            for port in (base + node + offset for node in (*range(nodes), *others) for offset in (0, 1000, 2000, 10000)):
                held.append(socket.create_server(("127.0.0.2", port)))
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
        except OSError:
            for holder in held:
                holder.close()
            continue
        HELD.extend(held)
        return base
    raise RuntimeError("no free ports")


def require(is_installed: object, what: str) -> None:
    """A test that cannot run fails, so that it is not taken for one that passed."""
    if not is_installed:
        pytest.fail(f"{what} is missing: `cargo xtask setup` installs it", pytrace=False)


def program_path(name: str) -> str:
    # Debian installs servers outside of an ordinary user's PATH.
    path = shutil.which(name) or shutil.which(name, path="/usr/sbin")
    require(path, f"`{name}`")
    return path


@pytest.fixture
def redis_cli() -> None:
    program_path("redis-cli")


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "waited in vain"
        time.sleep(0.1)


class Cluster:
    """`rivermark dev` and its nodes, with three shards unless the flags differ. Node numbers run from 0, like the ports."""

    def __init__(self, data_dir, flags=(), base=None, nodes=NODES):
        flags = flags if "--shards" in flags else ("--shards", "3", *flags)
        self.data_dir = pathlib.Path(data_dir)
        self.base = base or free_base_port(nodes)
        self.ports = [self.base + node for node in range(nodes)]
        self.restarted = []
        self.log = open(self.data_dir / "dev.log", "w+")
        self.dev = subprocess.Popen(
            [BINARY, "dev", "--format", "json", "--port", str(self.base), "--data-dir",
             str(self.data_dir / "data"), "--nodes", str(nodes), *flags],
            stdout=subprocess.PIPE, stderr=self.log, text=True,
        )
        # The line is printed once every node is ready, and never if `dev` ends before that.
        deadline = threading.Timer(60, self.dev.terminate)
        deadline.start()
        report = self.dev.stdout.readline()
        deadline.cancel()
        if not report:
            self.stop()
            raise RuntimeError("the cluster did not get ready:\n" + self.tail())
        self.nodes = json.loads(report)["nodes"]
        self.pids = [node["pid"] for node in self.nodes]
        if HISTORY_MEMORY:
            self.restart_with({"history-memory": HISTORY_MEMORY, "enable-debug-command": "local"})

    def restart_with(self, settings):
        """Adds settings to the nodes' files, which `dev` cannot do, and restarts one node after the other."""
        for number, node in enumerate(self.nodes):
            config = pathlib.Path(node["config"])
            kept = [line for line in config.read_text().splitlines() if line.split(" = ")[0] not in settings]
            config.write_text("\n".join([*(f'{name} = "{value}"' for name, value in settings.items()), *kept]))
            os.kill(self.pids[number], signal.SIGTERM)
            self.restart(number)

    def tail(self):
        self.log.flush()
        self.log.seek(0)
        return self.log.read()[-4000:]

    def kill(self, node):
        """kill -9, and nothing more: the node's data stays as it is."""
        os.kill(self.pids[node], signal.SIGKILL)

    def is_running(self, node):
        return pathlib.Path(f"/proc/{self.pids[node]}").exists()

    def restart(self, node):
        """Starts a killed node again with its data, as an operator would."""
        while self.is_running(node):
            for process in self.restarted:
                process.poll()
            time.sleep(0.02)
        with open(self.nodes[node]["log"], "a") as log:
            command = [BINARY, "server", "--config", self.nodes[node]["config"]]
            process = subprocess.Popen(command, stdout=log, stderr=log)
        self.restarted.append(process)
        self.pids[node] = process.pid
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            try:
                if redis.Redis(port=self.ports[node], **PATIENT).ping():
                    return
            except redis.RedisError:
                time.sleep(0.1)
        raise RuntimeError(f"node {node} did not come back")

    def client(self, node=0, **options):
        options.setdefault("decode_responses", True)
        return redis.Redis(host="127.0.0.1", port=self.ports[node], **(PATIENT | options))

    def wait_until_all_lead(self) -> None:
        """Waits until every node leads a shard, and all of them know it."""
        for node in range(len(self.ports)):
            client = self.client(node, protocol=2)
            wait_until(lambda: {row[2][1] for row in client.execute_command("CLUSTER", "SLOTS")} == set(self.ports))

    def terms(self, node: int) -> list[int]:
        """They change with every election, which a slow machine can cause at any time."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.ports[node] + 2000}/v1/status", timeout=60) as answer:
            return [shard["term"] for shard in json.load(answer)["shards"]]

    def check_replicas(self):
        """Checks that all replicas of a shard hold the same state, whatever programs did."""
        for port in self.ports:
            try:
                with urllib.request.urlopen(f"http://127.0.0.1:{port + 2000}/v1/doctor", timeout=60) as answer:
                    report = json.load(answer)
            except OSError:
                continue
            assert not report["replicas_differ"], report
            return
        raise AssertionError("no node could compare the replicas")

    def stop(self):
        for process in self.restarted:
            process.terminate()
        self.dev.send_signal(signal.SIGTERM)
        for process in [*self.restarted, self.dev]:
            try:
                process.wait(20)
            except subprocess.TimeoutExpired:
                process.kill()


def run_cluster(kind, prefix):
    """Yields a cluster with new data, and removes both afterwards."""
    data_dir = tempfile.mkdtemp(prefix=prefix)
    cluster = kind(data_dir)
    yield cluster
    try:
        cluster.check_replicas()
    finally:
        cluster.stop()
        shutil.rmtree(data_dir, ignore_errors=True)


@pytest.fixture(scope="session")
def shared_cluster():
    yield from run_cluster(Cluster, "rivermark-clients-")


@pytest.fixture
def router(shared_cluster, tmp_path):
    """The port of a node that holds no data, so that a program's connections outlive every leader."""
    port = free_base_port(1)
    settings = {
        "node-id": 100, "role": "router", "data-dir": str(tmp_path / "router"), "port": port,
        "rpc-address": f"127.0.0.1:{port + 10000}", "http-address": f"127.0.0.1:{port + 2000}",
        # A slow election must not become an error.
        "retry-ms-max": 50_000,
    }
    own, table, peers = pathlib.Path(shared_cluster.nodes[0]["config"]).read_text().partition("[[")
    kept = [line for line in own.splitlines() if line.split(" = ")[0] not in settings]
    config = tmp_path / "router.toml"
    changed = [f"{name} = {json.dumps(value)}" for name, value in settings.items()]
    config.write_text("\n".join([*changed, *kept, table + peers]))

    def is_serving():
        assert process.poll() is None, "the router has ended"
        try:
            return redis.Redis(port=port, **PATIENT).exists("anything") == 0
        except redis.RedisError:
            return False

    with subprocess.Popen([BINARY, "server", "--config", config]) as process:
        try:
            wait_until(is_serving)
            yield port
        finally:
            process.kill()


class Disturbance:
    """What happens halfway through a program: nothing, or the kill -9 of a node.

    With `down_seconds`, the node comes back while the program goes on; otherwise it stays down until the end.
    """

    def __init__(self, cluster, kind, victim, down_seconds=None):
        self.cluster, self.kind, self.victim, self.happened = cluster, kind, victim, False
        self.down_seconds, self.restarter = down_seconds, None

    def strike(self):
        self.happened = True
        if self.kind == "kill -9":
            self.cluster.kill(self.victim)
            if self.down_seconds is not None:
                self.restarter = threading.Timer(self.down_seconds, self.cluster.restart, [self.victim])
                self.restarter.start()

    def mend(self):
        if self.restarter is not None:
            self.restarter.join()
        elif self.kind == "kill -9" and self.happened:
            self.cluster.restart(self.victim)


@pytest.fixture(params=["undisturbed", "kill -9"])
def disturbed(request, shared_cluster):
    """The cluster and a disturbance; the program under test talks to nodes 0 and 1."""
    disturbance = Disturbance(shared_cluster, request.param, victim=2)
    yield shared_cluster, disturbance
    disturbance.mend()


@pytest.fixture(params=["undisturbed", "kill -9"])
def cut_off(request, shared_cluster):
    """The cluster and a disturbance that ends every connection of a program that talks to node 0."""
    disturbance = Disturbance(shared_cluster, request.param, victim=0, down_seconds=2)
    yield shared_cluster, disturbance
    disturbance.mend()


@pytest.fixture(params=["no", "yes"], ids=["forwards", "redirects"])
def redirects(request, shared_cluster):
    """Sets `cluster-redirects` as the test asks, known to every node, and restores the default afterwards."""
    set_redirects(shared_cluster, request.param)
    yield request.param == "yes"
    set_redirects(shared_cluster, "no")


def set_redirects(cluster, value):
    def is_known(node):
        try:
            return cluster.client(node).config_get("cluster-redirects")["cluster-redirects"] == value
        except redis.ConnectionError:
            return not cluster.is_running(node)

    cluster.client(1).config_set("cluster-redirects", value)
    wait_until(lambda: all(is_known(node) for node in range(NODES)))


@pytest.fixture(params=[2, 3], ids=["RESP2", "RESP3"])
def protocol(request):
    return request.param


@pytest.fixture
def key(request):
    """A key that no other test uses."""
    return f"{request.node.name}:{time.time_ns()}"
