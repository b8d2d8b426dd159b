"""coredis: which of its tests run, and how.

Current versions are published without tests. ../test_coredis.py uses one of those.
"""

import pathlib

import pytest
from suite import Run

NAME = "coredis"
SOURCE = "coredis"

SHARED = ("commands/test_connection.py::*", "commands/test_streams.py::*", "test_stream_consumers.py::*")
RUNS = (
    Run("plain", as_cluster=False, patterns=(*SHARED, "test_pipeline.py::*"), port=6379),
    Run("cluster", as_cluster=True, patterns=(*SHARED, "cluster/test_pipeline.py::*"), port=7000),
)


def arguments(_port: int, _nodes: int, as_cluster: bool) -> list[str]:
    """Each test exists once for every kind of server, which is part of its name."""
    return ["-p", "no:asyncio", "-k", "redis_cluster" if as_cluster else "redis_basic"]


class RunningServices:
    """Stands in for the containers that the suite would start."""

    def start(self, name: str) -> None:
        if name not in ("redis-basic", "redis-cluster-init"):
            pytest.skip(f"needs the container {name}")

    def wait_for_service(self, *_: object) -> None:
        pass


@pytest.fixture(scope="session")
def docker_services() -> RunningServices:
    return RunningServices()


def adapt(source: pathlib.Path) -> None:
    """Replaces the suite's own fixture, which would also probe the network for this machine's address."""
    with (source / "tests/conftest.py").open("a") as fixtures:
        fixtures.write(f"\nfrom {__name__} import docker_services\n")
