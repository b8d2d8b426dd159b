"""Stories in which programs that were written for Redis use streams with every option of a policy set.

| program | how |
|---|---|
| redis-py, walrus, coredis, FastStream | real: tests of the parent directory, under a default policy |
| redis_exporter | real: Debian's package. What later versions add is replayed |
| go-redis 9.18, KEDA | replayed: their commands, and the fields and types that their parsers accept |
"""

import copy
import re
import subprocess
import urllib.request
from typing import Any

import redis
import test_asyncio
import test_coredis
import test_faststream
import test_uses
import test_walrus
from conftest import Disturbance, free_base_port, program_path, wait_until
from stage import FIELDS, GROUP, HOUR_MS, TIMEOUT, Stage, add, in_background, now_ms, read, set_policy

EXPORTER = "prometheus-redis-exporter"
# None of these limits is reached. RETAIN-AGE is 50 years, because some programs choose ids in the past.
GROUP_OPTIONS = "MAXDELIVER 20 DEADLETTER {dead} MAXPENDING 5000 PREFETCH 1000 CLOSEWAIT 600000"
STREAM_OPTIONS = "RETAIN-AGE 1576800000 RETAIN-BYTES 1gb RETAIN-ACKED 0 DELAY-FIELD run_at GAP-ERROR 1"

NULL = type(None)
# go-redis fails on any other field, and on any other type.
GO_REDIS_GROUP = {
    "name": str,
    "consumers": int,
    "pending": int,
    "last-delivered-id": str,
    "entries-read": (int, NULL),
    "lag": (int, NULL),
}
GO_REDIS_STREAM = {
    **dict.fromkeys(("length", "radix-tree-keys", "radix-tree-nodes", "groups", "entries-added"), int),
    **dict.fromkeys(("last-generated-id", "max-deleted-entry-id", "recorded-first-entry-id"), str),
    **dict.fromkeys(("first-entry", "last-entry"), (list, NULL)),
    **dict.fromkeys(("idmp-duration", "idmp-maxsize", "pids-tracked", "iids-tracked"), int),
    **dict.fromkeys(("iids-added", "iids-duplicates"), int),
}
GO_REDIS_CONSUMER = {"name": str, "pending": int, "idle": int, "inactive": int}


def client_libraries_work_as_before(stage: Stage) -> None:
    """Where a worker crashes, its leases have to end before the program's claims get its entries."""
    # The tests connect to the first two nodes, and leave the killing to the stage.
    client, cluster = stage.client(), copy.copy(stage.cluster)
    cluster.ports = stage.ports
    calm = cluster, Disturbance(cluster, "undisturbed", victim=None)
    tests = {
        HOUR_MS: [
            (test_uses.test_chat_with_a_blocking_listener, 3),
            (test_uses.test_notifications_after_an_exclusive_id, 2),
            (test_asyncio.test_coroutines_share_a_group, 3),
            (test_walrus.test_a_stream_as_a_container,),
            (test_walrus.test_a_time_series,),
            (test_coredis.test_group_consumers_share_and_begin_with_their_backlog,),
        ],
        5000: [(test_faststream.test_a_second_consumer_takes_over_by_autoclaim,)],
    }
    for ack_wait in tests:
        options = f"ACKWAIT {ack_wait} BACKOFF 0,100 {GROUP_OPTIONS.format(dead='dead:*')} {STREAM_OPTIONS}"
        client.execute_command("XDEFAULT", "SET", stage.key(f"suite:{ack_wait}:*"), *options.split())
    with stage.before_the_kill():
        runs = [
            in_background(test, calm, stage.key(f"suite:{ack_wait}:{test.__name__}"), *arguments)
            for ack_wait, calls in tests.items()
            for test, *arguments in calls
        ]
    for run in runs:
        run.result(2 * TIMEOUT)
    streams = client.keys(stage.key("suite:*"))
    assert len(streams) >= len(runs), streams
    assert all("run_at" in ask(stage, 2, "XINFO", "POLICY", stream) for stream in streams)


def stream_in_every_state(stage: Stage, name: str) -> str:
    """One entry each is acked, a letter, waiting, ready and delayed. Two are leased, and four are new."""
    client, stream = stage.client(), stage.key(name)
    options = GROUP_OPTIONS.format(dead=stage.key(f"{name}:dead"))
    set_policy(client, stream, f"ACKWAIT {HOUR_MS} BACKOFF {HOUR_MS} {options}")
    client.execute_command("XCFGSET", stream, *STREAM_OPTIONS.split())
    add(client, stream, 10)
    client.xadd(stream, {"run_at": int(now_ms()) + HOUR_MS, **FIELDS})
    acked, letter, waiting, ready, *_ = read(client, stream, "first", count=6)
    client.xack(stream, GROUP, acked)
    for mode, entry_id in (("FATAL", letter), ("FAIL", waiting), ("SILENT", ready)):
        client.xnack(stream, GROUP, mode, entry_id)
    client.execute_command("XGROUP", "SETPOLICY", stream, GROUP, "PAUSE", HOUR_MS)
    with stage.before_the_kill():
        wait_until(lambda: client.xlen(stream) == 8)
    return stream


def ask(stage: Stage, protocol: int, *command: object) -> Any:  # noqa: ANN401
    """The reply as it is on the wire, without redis-py's interpretation."""
    options = {"protocol": protocol, "decode_responses": True, "socket_timeout": TIMEOUT}
    connection = redis.Connection(host="127.0.0.1", port=stage.ports[0], **options)
    try:
        connection.send_command(*command)
        return connection.read_response()
    finally:
        connection.disconnect()


def as_map(reply: dict | list) -> dict[str, Any]:
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def parse_strictly(reply: dict | list, accepted: dict[str, Any]) -> dict[str, Any]:
    fields = as_map(reply)
    assert fields.keys() == accepted.keys(), fields
    assert all(isinstance(value, accepted[name]) for name, value in fields.items()), fields
    return fields


def go_redis_knows_every_field(stage: Stage) -> None:
    """XInfoGroups, XInfoStream and XInfoConsumers."""
    stream = stream_in_every_state(stage, "go-redis")
    for protocol in (2, 3):
        [group] = ask(stage, protocol, "xinfo", "groups", stream)
        assert parse_strictly(group, GO_REDIS_GROUP)["pending"] == 4, group
        info = ask(stage, protocol, "xinfo", "stream", stream)
        assert parse_strictly(info, GO_REDIS_STREAM)["length"] == 8, info
        [consumer] = ask(stage, protocol, "xinfo", "consumers", stream, GROUP)
        assert parse_strictly(consumer, GO_REDIS_CONSUMER)["pending"] == 2, consumer


def keda_gets_its_three_metrics(stage: Stage) -> None:
    """pendingEntriesCount, streamLength and lagCount, for which it requires Redis 7."""
    stream = stream_in_every_state(stage, "keda")
    count, lowest, highest, consumers = ask(stage, 3, "xpending", stream, GROUP)
    assert (count, type(lowest), type(highest), consumers) == (4, str, str, [["first", "2"]]), (count, consumers)
    assert ask(stage, 3, "xlen", stream) == 8
    assert int(re.findall(r"^redis_version:(\d+)\.", ask(stage, 3, "info"), re.MULTILINE)[0]) >= 7
    [group] = ask(stage, 3, "xinfo", "groups", stream)
    assert parse_strictly(group, GO_REDIS_GROUP)["lag"] == 4, group


def later_exporters_get_lag_and_nacked_entries(stage: Stage) -> None:
    stream = stream_in_every_state(stage, "nacked")
    [group] = as_map(ask(stage, 2, "XINFO", "STREAM", stream, "FULL", "COUNT", 1))["groups"]
    assert as_map(group)["nacked-count"] == 2, group
    [group] = ask(stage, 2, "XINFO", "GROUPS", stream)
    assert (as_map(group)["entries-read"], as_map(group)["lag"]) == (6, 4), group


def redis_exporter_reports_the_stream(stage: Stage) -> None:
    stream, address = stream_in_every_state(stage, "exporter"), f"127.0.0.1:{free_base_port(1)}"
    node = f"redis://127.0.0.1:{stage.ports[0]}"
    command = [program_path(EXPORTER), "-redis.addr", node, "-web.listen-address", address]
    command += ["-check-single-streams", stream, "-connection-timeout", f"{TIMEOUT}s"]
    pages = []

    def scrape() -> bool:
        try:
            with urllib.request.urlopen(f"http://{address}/metrics", timeout=TIMEOUT) as response:
                pages.append(response.read().decode())
        except OSError:
            return False
        return True

    stage.leader()
    with subprocess.Popen(command) as exporter:
        try:
            wait_until(scrape)
        finally:
            exporter.kill()
    metrics = dict(re.findall(r"^redis_(\w+)(?:\{.*\})? (\S+)$", pages[0], re.MULTILINE))
    expected = {
        "up": "1",
        "stream_length": "8",
        "stream_groups": "1",
        "stream_group_consumers": "1",
        "stream_group_messages_pending": "4",
        "stream_group_consumer_messages_pending": "2",
    }
    assert (found := {name: metrics.get(name) for name in expected}) == expected, found


BYSTANDERS = [
    client_libraries_work_as_before,
    go_redis_knows_every_field,
    keda_gets_its_three_metrics,
    later_exporters_get_lag_and_nacked_entries,
    redis_exporter_reports_the_stream,
]
