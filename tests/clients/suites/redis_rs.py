"""redis-rs: which of its tests run, and how.

Its async tests need a macro that is not published, and its cluster tests form their own clusters with redis-cli.
Neither uses streams. tests/redis_rs covers those clients.
"""

import rust_suites
from conftest import Cluster
from suite import Run

NAME = "redis-rs"
SOURCE = None

BASIC = (
    "can_authenticate_*",
    "client_*",
    "connection_info_*",
    "empty_pipeline",
    "info",
    "ping",
    "pipeline*",
    "real_transaction*",
    "refused_resp2_auth_*",
    "role_primary",
    "select_db",
)
PATTERNS = ("test_streams::*", *(f"test_basic::basic::test_{name}" for name in BASIC))
RUNS = tuple(Run(name, as_cluster=False, patterns=PATTERNS, port=rust_suites.PORT) for name in ("RESP2", "RESP3"))


def variables(cluster: Cluster, run: Run) -> dict[str, str]:
    """Each test starts a redis-server. It gets one that only prints a version, and finds a node on its port."""
    stand_in = cluster.data_dir / "redis-server"
    stand_in.write_text(f"#!/bin/sh\necho Redis server v={cluster.client().info()['redis_version']}\n")
    stand_in.chmod(0o755)
    return {"PATH": str(cluster.data_dir), "PROTOCOL": run.name}
