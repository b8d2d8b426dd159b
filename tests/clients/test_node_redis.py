"""node-redis, the official client for JavaScript, as Debian packages it: its cluster client follows a failover."""

import json
import os
import pathlib
import subprocess

import pytest
from conftest import program_path, require, wait_until

PROGRAM = pathlib.Path(__file__).parent / "node_redis" / "writer.js"
# Where Debian installs modules.
ENVIRONMENT = {**os.environ, "NODE_PATH": "/usr/share/nodejs"}
STREAMS = 12
ROUNDS = 40


@pytest.fixture(scope="module", autouse=True)
def node_redis() -> None:
    command = [program_path("node"), "-e", "require('redis')"]
    require(subprocess.run(command, env=ENVIRONMENT, capture_output=True).returncode == 0, "node-redis")


def redirections(cluster):
    """How many MOVED replies all running nodes have sent so far."""
    running = (node for node in range(3) if cluster.is_running(node))
    errors = (cluster.client(node).info("errorstats") for node in running)
    return sum(error.get("errorstat_MOVED", {"count": 0})["count"] for error in errors)


def leaders(cluster):
    return {row[2][1] for row in cluster.client(1).execute_command("CLUSTER SLOTS")}


def test_cluster_client_follows_a_failover(cut_off, redirects, key):
    cluster, disturbance = cut_off
    wait_until(lambda: leaders(cluster) == set(cluster.ports))
    before, terms = redirections(cluster), cluster.terms(1)
    command = ["node", str(PROGRAM), str(cluster.ports[1]), key, str(STREAMS), str(ROUNDS)]
    with subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.PIPE, text=True) as program:
        assert program.stdout.readline() == "half\n"
        disturbance.strike()
        result = json.loads(program.stdout.read())
    assert program.returncode == 0
    assert result["read"] == {f"{key}:{number}": list(range(ROUNDS)) for number in range(STREAMS)}
    assert result["acknowledged"] == ROUNDS
    disturbance.mend()
    moved = redirections(cluster) - before
    # Every redirection leads straight to the leader. A client that was sent in circles would count hundreds.
    bound = 8 * STREAMS if redirects and cluster.terms(1) != terms else 0
    assert moved <= bound, moved
