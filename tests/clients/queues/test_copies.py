"""Policies travel with their streams, new streams get the default ones, and none is a way around the ACL."""

import os
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis
from conftest import BINARY, Cluster, wait_until
from redis.crc import key_slot
from redis.exceptions import NoPermissionError
from stage import (
    FIELDS,
    GROUP,
    HOUR_MS,
    TIMEOUT,
    add,
    in_background,
    ms_of,
    new_cluster,
    now_ms,
    policy,
    read,
    set_policy,
    shards,
    sleep_until,
)


@dataclass
class Timers:
    """A lease whose end gives up `letter`, and a wait and a delay after which `deliveries` can be read."""

    deliveries: set[str]
    letter: str
    due: float


@pytest.fixture
def client(shared_cluster: Cluster) -> redis.Redis:
    return shared_cluster.client(0, socket_timeout=2 * TIMEOUT)


@pytest.fixture
def name() -> str:
    """Unlike `key`, it has no spaces and no characters that are special in patterns."""
    return f"queue-{time.time_ns()}"


def fill(client: redis.Redis, stream: str, dead: str) -> None:
    """A stream with every option set, entries in every state, and no count at zero."""
    limits = "MAXPENDING 50 PREFETCH 40 CLOSEWAIT 1800000"
    set_policy(client, stream, f"ACKWAIT {HOUR_MS} BACKOFF {HOUR_MS},5 MAXDELIVER 7 DEADLETTER {dead} {limits}")
    retention = ("RETAIN-AGE", 86400, "RETAIN-BYTES", "1gb", "RETAIN-ACKED", 0)
    client.execute_command("XCFGSET", stream, *retention, "DELAY-FIELD", "run_at", "GAP-ERROR", 1)
    ids = add(client, stream, 10)
    client.xtrim(stream, maxlen=8, approximate=False)
    lost, letter, waiting, ready, again, _ = read(client, stream, "first", count=6)
    client.xdelex(stream, lost, ref_policy="DELREF")
    client.xnack(stream, GROUP, "FATAL", letter)
    client.xnack(stream, GROUP, "FAIL", waiting)
    client.xnack(stream, GROUP, "SILENT", again)
    client.xclaim(stream, GROUP, "first", 0, [again], retrycount=1)
    client.xreadgroup(GROUP, "first", {stream: ids[6]})
    client.xnack(stream, GROUP, "SILENT", ready)
    client.xadd(stream, {"run_at": int(now_ms()) + HOUR_MS, **FIELDS})
    client.execute_command("XGROUP", "SETPOLICY", stream, GROUP, "PAUSE", HOUR_MS)
    wait_until(lambda: policy(client, stream, GROUP)["owed"] == 0)
    counts = {"leased": 2, "waiting": 1, "ready": 1, "redelivered": 2, "dead-lettered": 1, "lost": 1, "missed": 2}
    assert {count: policy(client, stream, GROUP)[count] for count in counts} == counts
    assert policy(client, stream)["delayed"] == 1


def state(client: redis.Redis, stream: str) -> dict[str, Any]:
    """Whatever clients can learn about a stream, except what changes with time."""
    group, pending = policy(client, stream, GROUP), client.xpending_range(stream, GROUP, "-", "+", 100)
    return {
        "stream": policy(client, stream),
        "group": group | {"pause": 0 < group["pause"] <= HOUR_MS},
        "pending": [(one["message_id"], one["consumer"], one["times_delivered"]) for one in pending],
        "entries": client.xrange(stream),
        "delayed": client.execute_command("XRANGE", stream, "-", "+", "DELAYED"),
    }


def with_timers(client: redis.Redis, stream: str, dead: str, act: Callable[[], None]) -> Timers:
    """Calls `act` while the timers of a new stream are running. On a slow machine, it tries again with longer ones."""
    for after_ms in (2000, 5000, 12_000, 30_000):
        client.delete(stream)
        set_policy(client, stream, f"ACKWAIT {after_ms} BACKOFF {after_ms} MAXDELIVER 2 DEADLETTER {dead}")
        client.execute_command("XCFGSET", stream, "DELAY-FIELD", "run_at")
        waiting, leased = add(client, stream, 2)
        due = ms_of(waiting) + after_ms
        with client.pipeline(transaction=True) as transaction:
            transaction.xreadgroup(GROUP, "first", {stream: ">"})
            transaction.xnack(stream, GROUP, "FAIL", waiting)
            transaction.xclaim(stream, GROUP, "first", 0, [leased], retrycount=2)
            transaction.xadd(stream, {"run_at": due, **FIELDS})
            delayed = transaction.execute()[-1]
        started = now_ms()
        act()
        if now_ms() < due:
            return Timers({waiting, delayed}, leased, started + after_ms)
    raise AssertionError("the timers ended too soon")


def check_timers(client: redis.Redis, stream: str, dead: str, timers: Timers) -> None:
    received = []
    while len(received) < len(timers.deliveries):
        ids = read(client, stream, "second", block=TIMEOUT * 1000)
        assert ids
        client.xack(stream, GROUP, *ids)
        received += ids
    assert {*received} == timers.deliveries

    def origins() -> list[str]:
        """Earlier attempts of `with_timers` may have left letters for other entries."""
        letters = (fields for _, fields in client.xrange(dead))
        return [letter["dead-letter-stream"] for letter in letters if letter["dead-letter-id"] == timers.letter]

    wait_until(origins)
    assert origins() == [stream]


def transfer(cluster: Cluster, how: str, source: str, target: str) -> None:
    client = cluster.client(1, decode_responses=False)
    client.delete(target)
    if how == "RESTORE":
        client.restore(target, 0, client.dump(source))
    else:
        assert client.execute_command(how, source, target)


@pytest.fixture(scope="module")
def tags(shared_cluster: Cluster) -> list[str]:
    return [shard.tag for shard in shards(shared_cluster)]


@pytest.mark.parametrize("shard", [0, 1], ids=["same shard", "another shard"])
@pytest.mark.parametrize("how", ["RESTORE", "COPY", "RENAME"])
def test_a_copy_has_the_state(
    shared_cluster: Cluster, client: redis.Redis, name: str, tags: list[str], how: str, shard: int
) -> None:
    source, target = f"{tags[0]}{name}", f"{tags[shard]}{name}:copy"
    fill(client, source, f"{name}:dead")
    before = state(client, source)
    transfer(shared_cluster, how, source, target)
    assert state(client, target) == before
    if how != "RENAME":
        client.execute_command("XGROUP", "SETPOLICY", target, GROUP, "ACKWAIT", 0)
        assert client.xdel(target, before["delayed"][0][0]) == 1
        assert state(client, source) == before
    client.delete(source, target)


def test_the_timers_of_a_copy_run(shared_cluster: Cluster, client: redis.Redis, name: str, tags: list[str]) -> None:
    def check(how: str, shard: int) -> None:
        source, target, dead = (f"{tag}{name}:{how}:{shard}:{n}" for n, tag in enumerate((tags[0], tags[shard], "")))

        def replace_the_source() -> None:
            transfer(shared_cluster, how, source, target)
            client.delete(source)

        check_timers(client, target, dead, with_timers(client, source, dead, replace_the_source))

    for run in [in_background(check, how, shard) for how in ("RESTORE", "COPY", "RENAME") for shard in (0, 1)]:
        run.result()


def rivermark(cluster: Cluster, *arguments: object) -> subprocess.CompletedProcess[str]:
    command = [BINARY, *map(str, arguments), "--address", f"127.0.0.1:{cluster.ports[0] + 2000}"]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)


def succeed(cluster: Cluster, *arguments: object) -> None:
    done = rivermark(cluster, *arguments)
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_backup_has_policies_and_they_resume_after_the_restore(tmp_path: Path) -> None:
    full, incremental = tmp_path / "full.backup", tmp_path / "incremental.backup"
    with new_cluster(nodes=1, shards=3) as old:
        client = old.client()
        client.execute_command("XDEFAULT", "SET", "jobs:*", "ACKWAIT", 1234, "RETAIN-AGE", 60)
        fill(client, "unchanged", "dead")
        fill(client, "changed", "dead")
        succeed(old, "backup", full)
        client.execute_command("XGROUP", "SETPOLICY", "changed", GROUP, "PREFETCH", 3)
        client.xadd("changed", {"run_at": int(now_ms()) + 2 * HOUR_MS, **FIELDS})
        back_up = partial(succeed, old, "backup", "--replace", "--since", full, incremental)
        timers = with_timers(client, "timers", "timers:dead", back_up)
        before = [state(client, stream) for stream in ("unchanged", "changed")]
        letters, defaults = client.xrange("dead"), client.execute_command("XDEFAULT", "LIST")

    with new_cluster(nodes=1, shards=2) as new:
        client = new.client()
        sleep_until(timers.due)
        succeed(new, "restore", full, incremental)
        wait_until(lambda: not any(policy(client, stream)["suspended"] for stream in ("unchanged", "changed")))
        assert [state(client, stream) for stream in ("unchanged", "changed")] == before
        assert (client.xrange("dead"), client.execute_command("XDEFAULT", "LIST")) == (letters, defaults)
        check_timers(client, "timers", "timers:dead", timers)
        client.xgroup_create("jobs:new", GROUP, mkstream=True)
        assert policy(client, "jobs:new", GROUP)["ackwait"] == 1234

        succeed(new, "restore", "--into", "old:", "--match", "unchanged", full, incremental)
        wait_until(lambda: not policy(client, "old:unchanged")["suspended"])
        prefixed = before[0] | {"group": before[0]["group"] | {"deadletter": "old:dead"}}
        assert state(client, "old:unchanged") == prefixed


def test_policies_are_suspended_while_a_restore_is_unfinished(tmp_path: Path) -> None:
    """The restore stops at `maxmemory`, after the small stream and within the large one, which follows it by slot."""
    file, small, large = tmp_path / "all.backup", *sorted(("a", "b"), key=lambda key: key_slot(key.encode()))
    with new_cluster(nodes=1, shards=1) as cluster:
        client = cluster.client()
        for _ in range(6):
            client.xadd(large, {"noise": os.urandom(1 << 20)})
        timers = with_timers(client, small, "dead", partial(succeed, cluster, "backup", "--replace", file))
        client.flushall()
        client.config_set("maxmemory", "2mb")
        assert "maxmemory" in rivermark(cluster, "restore", file).stderr
        client.config_set("maxmemory", 0)

        # A stream stays suspended for 2 s in any case.
        sleep_until(max(timers.due, now_ms() + 2000) + 1500)
        stream, group = policy(client, small), policy(client, small, GROUP)
        assert (stream["suspended"], stream["delayed"], group["leased"], group["waiting"]) == (1, 1, 1, 1)
        assert group["dead-lettered"] == 0
        succeed(cluster, "restore", file)
        check_timers(client, small, "dead", timers)
        assert policy(client, small)["suspended"] == 0


def test_new_streams_and_groups_get_the_default(client: redis.Redis, name: str) -> None:
    def default(*arguments: object) -> object:
        return client.execute_command("XDEFAULT", *arguments)

    client.xgroup_create(f"{name}:old", "old", mkstream=True)
    options = ("ACKWAIT", HOUR_MS, "MAXDELIVER", 1, "DEADLETTER", "dead:*", "DELAY-FIELD", "run_at")
    default("SET", f"{name}:*", *options)
    default("SET", f"{name}:mail:*", "ACKWAIT", 5000)
    try:
        # Even the XADD that creates the stream is delayed.
        client.xadd(f"{name}:sms", {"run_at": int(now_ms()) + HOUR_MS})
        assert (client.xlen(f"{name}:sms"), policy(client, f"{name}:sms")["delayed"]) == (0, 1)
        for stream in ("sms", "mail:eu", "old"):
            client.xgroup_create(f"{name}:{stream}", GROUP, id="0", mkstream=True)
        entry_id = client.xadd(f"{name}:sms", FIELDS)
        client.xnack(f"{name}:sms", GROUP, "FAIL", *read(client, f"{name}:sms", "first"))
        wait_until(lambda: client.exists(f"dead:{name}:sms"))
        assert [letter["dead-letter-id"] for _, letter in client.xrange(f"dead:{name}:sms")] == [entry_id]
    finally:
        deleted = [default("DEL", pattern) for pattern in (f"{name}:*", f"{name}:mail:*", f"{name}:*")]
    assert deleted == [1, 1, 0]

    mail = policy(client, f"{name}:mail:eu", GROUP)
    assert (mail["ackwait"], mail["deadletter"]) == (5000, None), "the longest pattern applies, and only it"
    assert [policy(client, f"{name}:old", group)["ackwait"] for group in ("old", GROUP)] == [0, HOUR_MS]
    assert policy(client, f"{name}:old")["delay-field"] is None
    client.xgroup_create(f"{name}:sms", "late")
    assert [policy(client, f"{name}:sms", group)["ackwait"] for group in (GROUP, "late")] == [HOUR_MS, 0]


@pytest.fixture
def restricted(shared_cluster: Cluster, client: redis.Redis, name: str) -> Iterator[redis.Redis]:
    """A user who may write NAME:own:*, and only read NAME:shown."""
    client.execute_command("ACL", "SETUSER", name, "on", ">secret", f"~{name}:own:*", f"%R~{name}:shown", "+@all")
    client.execute_command("ACL", "SETUSER", name, "-@admin")
    yield shared_cluster.client(0, username=name, password="secret")
    client.acl_deluser(name)


@pytest.mark.parametrize("dead", ["shown", "hidden"])
def test_naming_a_dead_letter_stream_needs_write_permission(restricted: redis.Redis, name: str, dead: str) -> None:
    stream = f"{name}:own:jobs"
    set_policy(restricted, stream, f"ACKWAIT 1000 DEADLETTER {name}:own:dead")
    forbidden = ("XGROUP", "SETPOLICY", stream, GROUP, "ACKWAIT", 2000, "DEADLETTER", f"{name}:{dead}")
    with pytest.raises(NoPermissionError, match="No permissions to access a key"):
        restricted.execute_command(*forbidden)
    with restricted.pipeline(transaction=True) as transaction, pytest.raises(NoPermissionError):
        transaction.xadd(stream, FIELDS).execute_command(*forbidden).execute()
    unchanged = policy(restricted, stream, GROUP)
    assert (unchanged["ackwait"], unchanged["deadletter"], restricted.xlen(stream)) == (1000, f"{name}:own:dead", 0)
    with pytest.raises(NoPermissionError):
        restricted.execute_command("XDEFAULT", "SET", f"{name}:own:*", *forbidden[4:])


@pytest.mark.parametrize("in_transaction", [False, True], ids=["alone", "in MULTI"])
def test_so_does_restoring_a_payload_that_names_one(
    shared_cluster: Cluster, client: redis.Redis, restricted: redis.Redis, name: str, in_transaction: bool
) -> None:
    def restore_with(dead: str) -> None:
        set_policy(client, f"{name}:source:{dead}", f"ACKWAIT 1000 DEADLETTER {name}:{dead}")
        payload = shared_cluster.client(0, decode_responses=False).dump(f"{name}:source:{dead}")
        with restricted.pipeline(transaction=in_transaction) as pipeline:
            pipeline.restore(f"{name}:own:copy", 0, payload).execute()

    with pytest.raises(NoPermissionError):
        restore_with("shown")
    assert client.exists(f"{name}:own:copy") == 0
    restore_with("own:dead")
    assert policy(client, f"{name}:own:copy", GROUP)["deadletter"] == f"{name}:own:dead"
