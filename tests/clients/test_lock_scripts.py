"""The scripts of redis-py's `Lock` do natively what they do in the Lua of redis-server."""

import random
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
from conftest import PATIENT, Cluster, program_path, wait_until
from redis.lock import Lock

HOUR_MS = 3_600_000
TOKENS = ["mine", "theirs"]


@pytest.fixture
def real_redis(tmp_path: Path) -> Iterator[redis.Redis]:
    socket = tmp_path / "redis.sock"
    command = [program_path("redis-server"), "--port", "0", "--unixsocket", socket, "--save", "", "--dir", tmp_path]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
        try:
            wait_until(socket.exists)
            yield redis.Redis(unix_socket_path=str(socket), decode_responses=True, **PATIENT)
        finally:
            server.kill()


def random_command(chance: random.Random, key: str) -> list[object]:
    token, ms = chance.choice(TOKENS), chance.randint(1, 5) * HOUR_MS
    return chance.choice(
        [
            ["SET", key, token, "PX", ms],
            ["SET", key, token],
            ["HSET", key, "field", token],
            ["DEL", key],
            *[["EVAL", Lock.LUA_RELEASE_SCRIPT, 1, key, token]] * 2,
            *[["EVAL", Lock.LUA_REACQUIRE_SCRIPT, 1, key, token, ms]] * 2,
            *[["EVAL", Lock.LUA_EXTEND_SCRIPT, 1, key, token, ms, replaces] for replaces in "0101"],
        ]
    )


def outcome(client: redis.Redis, command: list[object], key: str) -> tuple[object, str, int]:
    """The reply, and the key's type and hours to live after it."""
    try:
        reply = client.execute_command(*command)
    except redis.ResponseError as error:
        # Redis adds where in the script it failed.
        reply = str(error).split(" script:")[0]
    ttl = client.pttl(key)
    return reply, client.type(key), round(ttl / HOUR_MS) if ttl > 0 else ttl


def test_random_calls_answer_as_in_lua(shared_cluster: Cluster, real_redis: redis.Redis, key: str) -> None:
    chance, ours, seen = random.Random(1), shared_cluster.client(), set()
    for _ in range(600):
        command = random_command(chance, key)
        expected = outcome(real_redis, command, key)
        assert outcome(ours, command, key) == expected, command
        seen |= {(command[1], expected[0])} if command[0] == "EVAL" else set()
    assert len(seen) == 9, "each script succeeds, declines and meets another type"
