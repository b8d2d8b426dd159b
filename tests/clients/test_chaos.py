"""`rivermark chaos`, as docs/programming/testing.md describes it."""

import json
import os
import pathlib
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import xml.etree.ElementTree as ET
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import pytest
import redis
import tomllib
from conftest import BINARY, PATIENT, ROOT, free_base_port, wait_until
from manual import blocks

CARELESS = pathlib.Path(__file__).with_name("careless_program.py")
FIRST_COMMAND, SUITE, FIXTURE, FIXTURE_TEST, WORKFLOW = (block for _, block in blocks("docs/programming/testing.md"))
TIMEOUT = 300
NOBODY = 65534
LIST_WORKER = """
import itertools, os, time, redis, redis.backoff, redis.retry
client = redis.from_url(os.environ["REDIS_URL"], retry=redis.retry.Retry(redis.backoff.NoBackoff(), 0))
for number in itertools.count():
    time.sleep(0.01)
    try:
        while RECOVERS and client.lmove("{jobs}:taken", "{jobs}:new", "RIGHT", "LEFT"):
            pass
        client.rpush("{jobs}:new", number)
        while job := client.lmove("{jobs}:new", "{jobs}:taken"):
            client.lrem("{jobs}:taken", 1, job)
    except redis.RedisError:
        pass
"""

pytestmark = pytest.mark.timeout(TIMEOUT)


@pytest.fixture
def port() -> int:
    return free_base_port(4)


def chaos(port: int, *arguments: object, **options: object) -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, "RIVERMARK_CHAOS_PORT": str(port), **options.pop("env", {})}
    command = [BINARY, "chaos", *map(str, arguments)]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT, **options)


def control(port: int, *arguments: object) -> None:
    result = chaos(port, *arguments)
    assert result.returncode == 0, result.stdout + result.stderr


@contextmanager
def in_background(port: int, *arguments: object, binary: str = BINARY, **options: object) -> Iterator[subprocess.Popen]:
    command = [binary, "chaos", "--port", str(port), "--shards", "3", "--faults", "none", *map(str, arguments)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, **options) as run:
        try:
            assert any(line == "chaos: ready\n" for line in run.stdout)
            yield run
        finally:
            run.kill()


def connect(port: int) -> redis.Redis:
    return redis.Redis(port=port, **PATIENT)


def reply(port: int, command: str, timeout: float = 60) -> bytes | None:
    """The beginning of the reply: empty if the connection is refused or closed, None if it stays silent."""
    try:
        with socket.create_connection(("127.0.0.1", port), timeout) as connection:
            connection.sendall(command.encode() + b"\r\n")
            return connection.recv(100)
    except TimeoutError:
        return None
    except ConnectionError:
        return b""


def test_the_usual_mistakes_are_found_and_each_has_its_fix(port: int, tmp_path: pathlib.Path) -> None:
    words = shlex.split(FIRST_COMMAND.replace("2m", "8s"))
    options, program = words[2 : words.index("--")], [sys.executable, CARELESS, "producer", "worker", "quitter"]
    result = chaos(
        port, *options, "--settle", "3s", "--max-stall", "1ms", "--json", "r.json", "--", *program, cwd=tmp_path
    )
    assert result.returncode == 1, result.stdout + result.stderr
    report = json.loads((tmp_path / "r.json").read_text())
    assert report["rivermark"]["oracle"]["verdict"] == "sound" and not report["rivermark"]["problems"]
    kinds = {finding["kind"] for finding in report["program"]["findings"]}
    assert kinds == {"written_twice", "never_acknowledged", "never_delivered", "consumer_never_came_back", "stalled"}
    page = (tmp_path / "report.html").read_text()
    for text in ("written twice to orders", "XADD orders IDMP", "XAUTOCLAIM orders billing", "one in group audit"):
        assert text in result.stdout and text in page
    assert page.index("findings in the program") < page.index("<svg")


@pytest.mark.parametrize(
    ("mistake", "flags", "kind", "fix"),
    [
        ("crashes", "--faults lost-reply", "crashed", "Its own output says why"),
        ("quits", "--faults lost-reply -- sleep 600", "never_delivered", "one that has died or hangs"),
        ("acknowledges-first", "--faults kill-program", "no_result", "Write the result first"),
        ("drops-claimed", "--faults kill-program", "no_result", "also for claimed jobs"),
        ("never-claims", "--faults kill-program", "never_acknowledged", "XAUTOCLAIM orders billing"),
        # A new leader holds the leases for 15 s, and a busy machine may elect one.
        ("skips-odd", "--faults lost-reply --settle 20s", "never_acknowledged", "MAXDELIVER"),
        ("fails-all", "--faults lost-reply --settle 20s", "dead_lettered", "until MAXDELIVER was reached"),
        ("repeats-results", "--faults kill-program", "written_twice", "XADD invoices IDMP"),
        ("starts-at-the-end", "--faults kill-program", "never_received", "do not send XGROUP SETID"),
        ("has-no-timeout", "--faults pause --max-stall 2800ms", "stalled", "a timeout of at most 3 s"),
        ("none", "--faults lost-reply,kill-all,kill-program --max-stall 5s --settle 60s", None, None),
    ],
)
@pytest.mark.long
def test_each_mistake_of_a_worker_is_found_with_its_fix(
    port: int, tmp_path: pathlib.Path, mistake: str, flags: str, kind: str | None, fix: str | None
) -> None:
    worker = shlex.join([sys.executable, str(CARELESS.with_name("mistaken_worker.py")), mistake])
    common = ["--duration", "1s", "--feed", "orders", "--unique", "order_id", "--results", "invoices:order_id"]
    common += ["--payload", '{"order_id": {n}, "item": "green tea"}', "--junit", tmp_path / "junit.xml"]
    settle = [] if "--settle" in flags else ["--settle", "4s"]
    # `timeout` moves the worker into another process group.
    result = chaos(
        port, "--shards", 3, *common, *settle, "--program", f"worker=timeout 90 {worker} || exit 1", *flags.split()
    )
    assert result.returncode == (1 if kind else 0), result.stdout + result.stderr
    failed = ET.parse(tmp_path / "junit.xml").iterfind(".//testcase[failure]")
    fixes = {case.get("name"): case.findtext("failure", "") for case in failed}
    assert (fix in fixes.get(kind, "") and "promises" not in fixes) if fix else not fixes, result.stdout


@pytest.mark.long
def test_workers_recover_after_a_finite_producer_has_exited(port: int) -> None:
    examples = ROOT / "docs/examples/python"
    worker = shlex.join([sys.executable, str(examples / "worker.py")])
    flags = ["--faults", "lost-reply", "--duration", "60s", "--unique", "order_id", "--program", f"worker={worker}"]
    result = chaos(port, "--shards", 3, *flags, "--", sys.executable, examples / "producer.py", 80)
    assert result.returncode == 0 and "wrote 80 entries" in result.stdout, result.stdout + result.stderr


def test_jobs_of_one_key_that_overtake_each_other_are_found(port: int) -> None:
    with in_background(port, "--no-load", "--order-field", "customer") as run:
        client = connect(port)
        ids = [client.xadd("orders", {"customer": "ann", "n": number}) for number in range(2)]
        client.xgroup_create("orders", "billing", id="0")
        client.xreadgroup("billing", "worker", {"orders": ">"})
        for entry_id in reversed(ids):
            client.xack("orders", "billing", entry_id)
        chaos(port, "stop")
        output = run.communicate(timeout=TIMEOUT)[0]
    assert run.returncode == 1 and "1 job overtook an earlier one" in output and "ORDERFIELD customer" in output, output


@pytest.mark.parametrize(("shards", "status"), [(3, 1), (1, 0)])
@pytest.mark.long
def test_crossslot_is_a_finding_unless_there_is_one_shard(port: int, shards: int, status: int) -> None:
    program = LIST_WORKER.replace("RECOVERS", "True").replace("{jobs}", "jobs")
    flags = ["--shards", shards, "--faults", "kill", "--duration", "1s", "--settle", "2s"]
    result = chaos(port, *flags, "--", sys.executable, "-c", program)
    assert result.returncode == status, result.stdout + result.stderr
    assert ("got CROSSSLOT" in result.stdout and "--shards 1" in result.stdout) == bool(status), result.stdout


@pytest.mark.parametrize(("recovers", "status"), [(False, 1), (True, 0)])
@pytest.mark.long
def test_jobs_that_a_lost_reply_strands_in_a_list_are_found(port: int, recovers: bool, status: int) -> None:
    flags = ["--shards", 3, "--faults", "lost-reply", "--duration", "5s", "--settle", "3s"]
    result = chaos(port, *flags, "--", sys.executable, "-c", LIST_WORKER.replace("RECOVERS", str(recovers)))
    assert result.returncode == status, result.stdout + result.stderr
    assert ("stranded" in result.stdout and "LMOVE <worker's list> <queue>" in result.stdout) != recovers, result.stdout


def test_values_and_messages_do_not_confuse_the_verdict(port: int, tmp_path: pathlib.Path) -> None:
    with in_background(port, "--no-load", "--json", tmp_path / "r.json") as run:
        client = redis.Redis(port=port, protocol=2, **PATIENT)
        client.xadd("replaced", {"n": 1})
        client.set("replaced", "text")
        client.pipeline().rpush("jobs", "a", "b").lpop("jobs").hincrby("counts", "done").execute()
        subscriber = client.connection_pool.get_connection()
        subscriber.send_command("SUBSCRIBE", "a", "b")
        assert [subscriber.read_response()[0] for _ in range(2)] == [b"subscribe"] * 2
        client.publish("a", "news")
        subscriber.send_packed_command([b"UNSUBSCRIBE\r\nXADD orders 1-1 n 1\r\n"])
        assert [subscriber.read_response() for _ in range(4)][-1] == b"1-1"
        control(port, "stop")
        output = run.communicate(timeout=TIMEOUT)[0]
    # An XADD that was paired with a message, or with no reply, would not count.
    assert run.returncode == 0 and "wrote 2 entries" in output, output
    report = json.loads((tmp_path / "r.json").read_text())
    assert report["rivermark"]["values"] == 3
    assert "pub/sub messages" in {text.split(",")[0] for text in report["program"]["not_checked"]}


def test_the_fixture_and_the_workflow_of_the_manual(port: int, tmp_path: pathlib.Path) -> None:
    (tmp_path / "conftest.py").write_text(FIXTURE)
    (tmp_path / "test_failover.py").write_text(FIXTURE_TEST)
    for example in ("worker.py", "connection.py"):
        shutil.copy(ROOT / "docs/examples/python" / example, tmp_path)
    (tmp_path / "rivermark").symlink_to(pathlib.Path(BINARY).resolve())
    path = f"{tmp_path}:{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}"
    suite, worker = (shlex.split(line) for line in re.findall(r"run: rivermark chaos (.*)", WORKFLOW))
    for arguments, expected in (suite, "1 passed"), (["--duration", "1s", *worker], "Not checked: whether the jobs"):
        result = chaos(port, *arguments, cwd=tmp_path, env={"PATH": path})
        assert result.returncode == 0 and expected in result.stdout, result.stdout + result.stderr
    assert [ET.parse(file).find("testsuite[@failures='0']") is not None for file in tmp_path.glob("*/*.xml")] == [
        True
    ] * 2


def worker_with_lost_replies(port: int, *options: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """The verdict on the careless worker. Its progress paces the fault, which a schedule would not wait for."""

    def wait_for_reads() -> None:
        """Until two deliveries have followed the first, so that the worker has sent a read and seen its outcome."""
        cursors = set()

        def has_moved_on() -> bool:
            assert run.poll() is None, run.stdout.read()
            # The stream may not exist yet.
            with suppress(redis.ResponseError):
                cursors.update(group["last-delivered-id"] for group in observer.xinfo_groups("orders"))
            return len(cursors) > 3

        wait_until(has_moved_on)

    arguments = [*options, "--feed", "orders", "--", sys.executable, CARELESS, "worker"]
    with in_background(port, *arguments, env=os.environ | variables) as run, connect(port + 1) as observer:
        wait_for_reads()
        control(port, "inject", "lost-reply", "--node", 1)
        wait_for_reads()
        control(port, "heal")
        wait_for_reads()
        return chaos(port, "stop")


def test_a_feed_serves_a_worker_that_speaks_resp3(port: int) -> None:
    result = worker_with_lost_replies(port, "--settle", "2s", PROTOCOL="3")
    assert result.returncode == 1, result.stdout + result.stderr
    assert "Rivermark: passed" in result.stdout and "never acknowledged" in result.stdout
    assert "1 finding in the program" in result.stdout


@pytest.mark.parametrize("retention", ["RETAIN-ACKED 1", "RETAIN-ACKED 0 RETAIN-AGE 3600"])
@pytest.mark.long
def test_a_worker_that_never_claims_is_correct_under_a_policy(port: int, retention: str) -> None:
    commands = [
        "XDEFAULT SET ord* ACKWAIT 200 BACKOFF 0 MAXDELIVER 2 DEADLETTER dead:*",
        "XGROUP CREATE orders billing 0 MKSTREAM",
        f"XCFGSET orders {retention}",
    ]
    result = worker_with_lost_replies(port, SETUP="\n".join(commands))
    assert result.returncode == 0, result.stdout + result.stderr
    assert "does not model the timers of group policies" in " ".join(result.stdout.split())


@pytest.mark.long
def test_the_built_in_queues_keep_their_promises(port: int, tmp_path: pathlib.Path) -> None:
    result = chaos(port, "--faults", "lost-reply,kill-all", "--duration", "12s", "--json", tmp_path / "r.json")
    assert result.returncode == 0, result.stdout + result.stderr
    counts = json.loads((tmp_path / "r.json").read_text())["rivermark"]["queues"]
    assert all(counts[name] > 0 for name in ("unknown", "redeliveries", "delayed", "dead_lettered")), counts


@pytest.mark.long
def test_each_fault_takes_effect_without_root_and_rivermark_keeps_its_promises(port: int) -> None:
    add = "XADD probe * f v"
    with tempfile.TemporaryDirectory() as name:
        directory = pathlib.Path(name)
        directory.chmod(0o777)
        user = {"user": NOBODY, "group": NOBODY} if os.geteuid() == 0 else {}
        binary = shutil.copy(BINARY, directory)
        with in_background(port, "--data-dir", directory, binary=binary, cwd=directory, **user) as run:
            [data] = directory.glob("rivermark-chaos-*")
            for fault in ("kill", "pause", "partition", "one-way-partition", "lost-disk"):
                control(port, "inject", fault, "--node", 2)
                assert not (reply(port + 1, add, timeout=1) or b"").startswith(b"$"), fault
                assert reply(port + 1, "PING", timeout=1 if fault == "pause" else 60) == {
                    "pause": None,
                    "kill": b"",
                    "lost-disk": b"",
                }.get(fault, b"+PONG\r\n")
                assert any((data / "node-2").iterdir()) == (fault != "lost-disk")
                wait_until(lambda: reply(port, add).startswith(b"$"))
                control(port, "heal")
                wait_until(lambda: reply(port + 1, add).startswith(b"$"))
            for node in (1, 2):
                control(port, "inject", "closed-port", "--node", node)
                for offset in range(3):
                    wait_until(lambda offset=offset: reply(port + offset, add).startswith(b"$"))
                control(port, "heal")
            control(port, "inject", "slow-disk", "--node", 2)
            assert reply(port + 1, "SAVE", timeout=1.5) is None
            wait_until(lambda: reply(port + 1, add).startswith(b"$"))
            control(port, "heal")
            control(port, "inject", "slow-network")
            began = time.monotonic()
            assert reply(port, "PING") == b"+PONG\r\n" and time.monotonic() - began >= 0.2
            assert "heal` first" in chaos(port, "inject", "lost-disk").stderr
            control(port, "inject", "kill-all")
            assert [reply(port + node, "PING") for node in range(3)] == [b""] * 3
            control(port, "heal")
            processes = [connect(port + node).info()["process_id"] for node in range(3)]
            control(port, "inject", "rolling-restart")
            assert not any(pathlib.Path(f"/proc/{process}").exists() for process in processes)
            stopped = chaos(port, "stop")
            assert (stopped.returncode, run.wait(TIMEOUT)) == (0, 0), stopped.stdout + stopped.stderr
            assert len(re.findall(r"^ +[\d.]+ s  \w", stopped.stdout, re.M)) == 11


def test_an_entry_that_disappears_fails_rivermark(port: int, tmp_path: pathlib.Path) -> None:
    with in_background(port, "--no-load", "--data-dir", tmp_path):
        entry_id = connect(port).xadd("orders", {"f": "v"}).decode()
        [config] = tmp_path.glob("*/node-1.toml")
        assert connect(tomllib.loads(config.read_text())["port"]).xdel("orders", entry_id) == 1
        stopped = chaos(port, "stop")
    assert stopped.returncode == 1 and "Rivermark: FAILED" in stopped.stdout, stopped.stdout + stopped.stderr
    assert f"entry {entry_id}" in stopped.stdout and entry_id in config.with_name("history.jsonl").read_text()


def test_what_users_do_past_the_proxies_is_not_blamed_on_rivermark(port: int, tmp_path: pathlib.Path) -> None:
    with in_background(port, "--no-load"):
        client, backup = connect(port), tmp_path / "backup"
        client.xadd("orders", {"f": "v"})
        for command in (["backup", backup], ["restore", "--into", "old:", backup]):
            subprocess.run([BINARY, *command, "--address", f"127.0.0.1:{port + 2000}"], check=True, timeout=TIMEOUT)
        assert len(client.xrange("old:orders")) == 1
        os.kill(connect(port + 1).info()["process_id"], signal.SIGKILL)
        wait_until(lambda: reply(port + 1, "XLEN orders") == b":1\r\n")
        stopped = chaos(port, "stop")
    assert stopped.returncode == 0, stopped.stdout + stopped.stderr
    assert "Node 2 was stopped or killed from outside" in stopped.stdout and "`rivermark restore`" in stopped.stdout


@pytest.mark.usefixtures("redis_cli")
def test_a_script_drives_a_run(port: int) -> None:
    script = SUITE.replace("rivermark ", f"{BINARY} ").replace("redis-cli ", f"redis-cli -p {port} ")
    environment = {**os.environ, "RIVERMARK_CHAOS_PORT": str(port)}
    command = ["sh", "-ec", "trap 'kill $! 2>/dev/null || true' EXIT\n" + script]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT)
    assert result.returncode == 0, result.stdout + result.stderr
    assert "It wrote 2 entries" in result.stdout and "through 1 fault without a finding" in result.stdout


@pytest.mark.usefixtures("redis_cli")
@pytest.mark.parametrize(
    ("script", "status", "message"),
    [
        ("true", 2, "sent no command on a stream"),
        (
            "redis-cli -u $REDIS_URL XADD s '*' id 1",
            2,
            "no entry has the field `order_id` that --unique names; the program wrote id",
        ),
        ("redis-cli -u $REDIS_URL XADD s '*' order_id 1", 2, "exited before the first fault"),
        (
            "sleep 600 & echo $! > pid; redis-cli -u $REDIS_URL XLEN s; exit 3",
            1,
            "The program failed with exit status: 3",
        ),
    ],
)
def test_a_program_that_tests_nothing_does_not_pass(
    port: int, tmp_path: pathlib.Path, script: str, status: int, message: str
) -> None:
    result = chaos(port, "--unique", "order_id", "--", "sh", "-c", script, cwd=tmp_path, env={"TMPDIR": str(tmp_path)})
    assert result.returncode == status and message in result.stdout + result.stderr, result.stdout + result.stderr
    assert not list(tmp_path.glob("rivermark-chaos-*"))
    for pid in tmp_path.glob("pid"):
        assert not pathlib.Path("/proc", pid.read_text().strip()).exists()


@pytest.mark.usefixtures("redis_cli")
def test_a_killed_run_takes_its_program_and_its_nodes_with_it(port: int, tmp_path: pathlib.Path) -> None:
    script = "sleep 600 & echo $! > pid.new; redis-cli -u $REDIS_URL PING; mv pid.new pid; wait"
    with in_background(port, "--data-dir", tmp_path, "--", "sh", "-c", script, cwd=tmp_path):
        wait_until((tmp_path / "pid").exists)
        processes = [(tmp_path / "pid").read_text().strip(), connect(port).info()["process_id"]]
    # A zombie has no executable.
    wait_until(lambda: not any(pathlib.Path(f"/proc/{process}/exe").exists() for process in processes))


def test_mistakes_in_the_command_are_reported_before_a_cluster_starts(port: int, tmp_path: pathlib.Path) -> None:
    with socket.create_server(("127.0.0.1", port + 1)):
        for arguments, message in [
            ([], f"cannot listen on 127.0.0.1:{port + 1}; try another --port"),
            (["--faults", "kil"], "`kil` is not a fault"),
            (["--report", tmp_path], "cannot write the report"),
            (["--faults", "kill-program", "--", "true"], "needs a program with a name"),
            (["--feed", "s", "--payload", "{oops"], "invalid value"),
            (["--json", "-"], "a report needs a file"),
        ]:
            result = chaos(port, *arguments)
            assert result.returncode == 2 and message in result.stderr, result.stderr
