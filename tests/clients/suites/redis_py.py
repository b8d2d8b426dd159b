"""redis-py: which of its tests run, and how."""

import tracemalloc

import pytest
from suite import Run

NAME = "redis-py"
SOURCE = "redis"

PUBSUB_CLASSES = (
    "AutoDecoding",
    "ConnectionKilled",
    "HealthCheckResponse",
    "Messages",
    "Pings",
    "RESP3Handler",
    "Subcommands",
    "SubscribeUnsubscribe",
    "Timeouts",
)
QUICK = Run(
    "streams and pipelines",
    as_cluster=False,
    patterns=("test_commands.py::*::test_x*", "test_pipeline.py::*", "test_asyncio/test_pipeline.py::*"),
)
RUNS = (
    QUICK,
    Run(
        "connections",
        as_cluster=False,
        patterns=(
            "test_client.py::*",
            "test_commands.py::*::test_client_*",
            "test_connect.py::*",
            "test_connection.py::*",
            "test_connection_pool.py::*",
            "test_encoding.py::*",
            "test_multiprocessing.py::*",
            # The tests of TestRedisClientRetry leave the reply to a GET unread, and fail only after their end.
            "test_retry.py::TestConnectionConstructorWithRetry::*",
            "test_retry.py::TestRetry::*",
        ),
    ),
    Run(
        "asyncio",
        as_cluster=False,
        patterns=(
            "test_asyncio/test_client.py::*",
            "test_asyncio/test_commands.py::*::test_client_*",
            "test_asyncio/test_commands.py::*::test_x*",
            "test_asyncio/test_connect.py::*",
            "test_asyncio/test_connection.py::*",
            "test_asyncio/test_connection_pool.py::*",
            "test_asyncio/test_cwe_404.py::*",
            "test_asyncio/test_encoding.py::*",
            "test_asyncio/test_retry.py::*",
        ),
    ),
    # These assert times, so they are no part of QUICK.
    Run(
        "locks and pub/sub",
        as_cluster=False,
        patterns=(
            "test_asyncio/test_lock.py::*",
            "test_lock.py::*",
            # TestPubSubAutoReconnect hangs if its own reader thread takes a lock first.
            *(
                f"{folder}test_pubsub.py::TestPubSub{name}::*"
                for folder in ("", "test_asyncio/")
                for name in PUBSUB_CLASSES
            ),
        ),
    ),
    Run(
        "cluster",
        as_cluster=True,
        patterns=(
            "test_asyncio/test_cluster.py::*",
            "test_asyncio/test_cluster_transaction.py::*",
            "test_cluster.py::*",
            "test_cluster_transaction.py::*",
            "test_commands.py::*::test_x*",
        ),
        # They add a mocked connection to a pool, and expect the client to take that one.
        unstable=("test_asyncio/test_cluster_transaction.py::*::test_retry_transaction_on_connection_error*",),
    ),
)


def arguments(port: int, nodes: int, as_cluster: bool) -> list[str]:
    """The suite's own options. All servers that it may ask for are the one under test."""
    marks = "not onlynoncluster" if as_cluster else "not onlycluster"
    url = f"redis://127.0.0.1:{port}/0"
    return ["--redis-url", url, "--redis-mod-url", url, "--redis-cluster-nodes", str(nodes), "-m", marks]


def prepare(session: pytest.Session, as_cluster: bool) -> None:
    """Tells the suite which of its clients to use.

    It takes the one for clusters whenever INFO says that there is a cluster. Yet any node answers for any key, so the
    plain client must work too.
    """
    session.config.REDIS_INFO["cluster_enabled"] = as_cluster
    # The suite traces every allocation to explain warnings that nobody reads here. It would take ten times as long.
    tracemalloc.start = lambda: None
