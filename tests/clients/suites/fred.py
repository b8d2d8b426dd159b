"""fred: which of its tests run, and how. `current_fred` is a program of ours, in the folder rust."""

import rust_suites
from conftest import Cluster
from suite import Run

NAME = "fred"
SOURCE = None

# Tests that expect any panic are not among these, because they would pass for the wrong reason.
TESTS = (
    "multi::should_run_get_set_trx",
    "other::should_connect_correctly_*",
    "other::should_gracefully_quit",
    "other::should_manually_connect_twice",
    "other::should_pipeline_*",
    "other::should_reuse_pipeline",
    "other::should_split_clustered_connection",
    "other::should_support_options_*",
    "pool",
    "server",
    "slowlog",
    "streams",
)
RUNS = tuple(
    Run(
        name,
        as_cluster=name == "cluster",
        patterns=(f"current_fred::{name}_*", *(f"fred::integration::{module}::{test}::*" for test in TESTS)),
        port=rust_suites.PORT,
    )
    for name, module in (("plain", "centralized"), ("cluster", "clustered"))
)


def variables(cluster: Cluster, _: Run) -> dict[str, str]:
    """The suite always logs in. The default user takes any password."""
    found = {"REDIS_USERNAME": "default", "REDIS_PASSWORD": "any"}
    for kind in ("CENTRALIZED", "CLUSTER"):
        found |= {f"FRED_REDIS_{kind}_HOST": "127.0.0.1", f"FRED_REDIS_{kind}_PORT": str(cluster.ports[0])}
    return found
