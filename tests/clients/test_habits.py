"""What programs and tools written for Redis do without a second thought.

Each habit is tried on one node, on three nodes, and through a cluster client that the nodes redirect.
"""

import functools
import pathlib
import subprocess
from collections.abc import Iterator

import pytest
import redis
from conftest import PATIENT, Cluster, program_path, run_cluster, set_redirects, wait_until
from redis.cluster import RedisCluster

Client = redis.Redis | RedisCluster


@pytest.fixture(scope="session")
def single_node() -> Iterator[Cluster]:
    yield from run_cluster(functools.partial(Cluster, nodes=1, flags=("--shards", "3")), "rivermark-single-")


@pytest.fixture(params=["one-node", "three-nodes", "cluster-client"])
def way(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def cluster(request: pytest.FixtureRequest, way: str) -> Cluster:
    found = request.getfixturevalue("single_node" if way == "one-node" else "shared_cluster")
    found.wait_until_all_lead()  # Otherwise nothing could be counted twice.
    found.client().flushall()
    return found


@pytest.fixture
def client(cluster: Cluster, way: str) -> Iterator[Client]:
    if way != "cluster-client":
        yield cluster.client()
        return
    set_redirects(cluster, "yes")
    with RedisCluster("127.0.0.1", cluster.ports[0], decode_responses=True, **PATIENT) as routed:
        yield routed
    set_redirects(cluster, "no")


def raw(cluster: Cluster, *words: str) -> list:
    return cluster.client(protocol=2).execute_command(*words)


def to_node_of(client: Client, key: str) -> dict:
    """The options with which a cluster client sends a command that it cannot route by itself."""
    return {"target_nodes": client.get_node_from_key(key)} if isinstance(client, RedisCluster) else {}


def total(cluster: Cluster, field: str) -> int:
    return sum(cluster.client(node).info()[field] for node in range(len(cluster.ports)))


def test_the_default_pipeline_adds_to_many_streams(client: Client) -> None:
    """It is a transaction for the plain client, and a pipeline for the cluster client."""
    pipeline = client.pipeline()
    for number in range(30):
        pipeline.xadd(f"s{number}", {"n": number})
    added = [[(entry_id, {"n": str(number)})] for number, entry_id in enumerate(pipeline.execute())]
    assert [client.xrange(f"s{number}") for number in range(30)] == added


def test_a_transaction_has_thirty_thousand_commands(client: Client) -> None:
    transaction = client.pipeline(transaction=True)
    for number in range(30_000):
        transaction.xadd("s", {"n": number})
    assert len(set(transaction.execute())) == client.xlen("s") == 30_000


def test_scores_have_the_open_ends_of_ids(client: Client) -> None:
    late, early = (client.xadd("tasks", {"run_at": time}) for time in (1770631200001, 1770631200000))
    for end, expected in ((1770631200000, [early]), ("+", [early, late])):
        assert [entry[0] for entry in client.execute_command("XRANGEBYSCORE", "tasks", "-", end)] == expected


def test_a_pause_is_confirmed_before_it_ends(cluster: Cluster, client: Client) -> None:
    try:
        # The client would give up long before the end.
        assert client.client_pause(600_000, all=False, **to_node_of(client, "s"))
    finally:
        for node in range(len(cluster.ports)):
            cluster.client(node).client_unpause()
    assert client.xadd("s", {"n": 1})


def test_rules_may_name_commands_that_only_redis_has(client: Client) -> None:
    rules = ["-@all", "+xlen", "-eval", "-config|resetstat", "+get"]
    assert client.acl_setuser("habits", enabled=True, nopass=True, keys=["*"], commands=rules)
    assert client.acl_dryrun("habits", "XLEN", "s") == "OK"
    assert "no permissions" in client.acl_dryrun("habits", "DEL", "s")
    assert client.acl_deluser("habits") == 1


def test_frameworks_set_what_is_in_force(client: Client) -> None:
    for name, value in {
        "save": "",
        "appendonly": "yes",
        "maxmemory-policy": "noeviction",
        "tcp-keepalive": 300,
    }.items():
        assert client.config_set(name, value)
    with pytest.raises(redis.ResponseError):
        client.config_set("appendonly", "no")


@pytest.fixture
def keys(client: Client) -> list[str]:
    """Streams on all three shards."""
    for key in "abc":
        client.xadd(key, {"n": 1})
    return list("abc")


def test_keys_are_counted_once(client: Client, keys: list[str]) -> None:
    assert client.dbsize() == len(keys)
    assert sorted(client.keys()) == keys
    assert sorted(client.scan_iter(**to_node_of(client, "a"))) == keys


def test_a_scan_without_options_lists_keys_once(
    request: pytest.FixtureRequest, client: Client, keys: list[str]
) -> None:
    if isinstance(client, RedisCluster):
        request.applymarker(pytest.mark.xfail(reason="redis-py scans every leader: docs/reference/commands.md"))
    assert sorted(client.scan_iter()) == keys


def test_the_map_has_every_leader_and_no_dead_node(cluster: Cluster, client: Client) -> None:
    def listed() -> list[int]:
        return sorted({node[1] for row in raw(cluster, "CLUSTER", "SLOTS") for node in row[2:]})

    def health() -> set[str]:
        nodes = [node for shard in raw(cluster, "CLUSTER", "SHARDS") for node in shard[shard.index("nodes") + 1]]
        return {node[node.index("health") + 1] for node in nodes}

    slots = raw(cluster, "CLUSTER", "SLOTS")
    assert not {row[2][1] for row in slots} & {node[1] for row in slots for node in row[3:]}
    if isinstance(client, RedisCluster):
        assert sorted(node.port for node in client.get_primaries()) == cluster.ports
    if len(cluster.ports) > 1:
        cluster.kill(2)
        try:
            wait_until(lambda: listed() == cluster.ports[:2] and health() == {"online", "fail"})
        finally:
            cluster.restart(2)


@pytest.fixture
def real_redis(tmp_path: pathlib.Path) -> Iterator[redis.Redis]:
    path = tmp_path / "socket"
    command = [program_path("redis-server"), "--port", "0", "--unixsocket", path, "--save", "", "--dir", tmp_path]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
        try:
            wait_until(path.exists)
            yield redis.Redis(unix_socket_path=str(path), decode_responses=True, **PATIENT)
        finally:
            server.kill()


def test_a_dump_of_redis_is_restored(client: Client, real_redis: redis.Redis) -> None:
    for number in range(5):
        real_redis.xadd("s", {"n": number})
    real_redis.xgroup_create("s", "g", "0")
    real_redis.xreadgroup("g", "alice", {"s": ">"}, count=2)
    client.restore("s", 0, real_redis.dump("s"))
    assert client.xrange("s") == real_redis.xrange("s")
    assert client.xpending("s", "g") == real_redis.xpending("s", "g")


def test_dashboards_find_hits_misses_and_expired_keys(cluster: Cluster, client: Client) -> None:
    fields = ("keyspace_hits", "keyspace_misses", "expired_keys")
    assert set(fields) <= set(client.info("stats"))
    before = {field: total(cluster, field) for field in fields}
    client.xadd("s", {"n": 1})
    assert (client.xlen("s"), client.xlen("missing")) == (1, 0)
    client.pexpire("s", 50)
    wait_until(lambda: all(total(cluster, field) > before[field] for field in fields))


def test_there_are_no_modules(client: Client) -> None:
    assert client.module_list() == []


def test_streams_are_renamed_and_copied_to_other_shards(cluster: Cluster, client: Client) -> None:
    entries = [(client.xadd("a", {"n": 1}), {"n": "1"})]
    client.xgroup_create("a", "g", "0")
    client.xreadgroup("g", "alice", {"a": ">"})
    if isinstance(client, RedisCluster):
        # Nodes that redirect behave like those of Redis Cluster.
        with pytest.raises(redis.exceptions.ClusterCrossSlotError):
            client.execute_command("RENAME", "a", "b", **to_node_of(client, "a"))
        set_redirects(cluster, "no")
    assert client.execute_command("RENAME", "a", "b", **to_node_of(client, "a"))
    assert client.execute_command("COPY", "b", "c", **to_node_of(client, "b"))
    assert [client.xrange(key) for key in "abc"] == [[], entries, entries]
    assert client.xpending("c", "g")["consumers"] == [{"name": "alice", "pending": 1}]


@pytest.fixture
def delivered(client: Client) -> list:
    client.xadd("s", {"n": 1})
    client.xgroup_create("s", "g", "0")
    return client.xreadgroup("g", "alice", {"s": ">"})


def test_rereading_pending_entries_is_no_change_for_watch(client: Client, delivered: list) -> None:
    with client.pipeline(transaction=True) as transaction:
        transaction.watch("s")
        assert client.xreadgroup("g", "alice", {"s": "0"}) == delivered
        transaction.multi()
        transaction.xlen("s")
        assert transaction.execute() == [1]

        transaction.watch("s")
        client.xadd("s", {"n": 2})
        transaction.multi()
        transaction.xlen("s")
        with pytest.raises(redis.WatchError):
            transaction.execute()


def test_rereading_pending_entries_is_no_change_for_info(cluster: Cluster, client: Client, delivered: list) -> None:
    before = total(cluster, "rdb_changes_since_last_save")
    for _ in range(30):
        assert client.xreadgroup("g", "alice", {"s": "0"}) == delivered
    # Followers may still have been applying earlier writes.
    assert total(cluster, "rdb_changes_since_last_save") < before + 30
