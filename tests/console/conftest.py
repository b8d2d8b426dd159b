"""One browser for all tests, and one cluster for those that leave its nodes alone."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
from browser import Browser
from nodes import Nodes


@pytest.fixture(scope="session")
def chromium() -> Iterator[Browser]:
    browser = Browser()
    browser.reset()
    yield browser
    browser.driver.quit()


@pytest.fixture
def page(chromium: Browser) -> Iterator[Browser]:
    chromium.driver.get_log("browser")
    yield chromium
    chromium.reset()


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    cluster = Nodes(tmp_path_factory.mktemp("cluster"))
    yield cluster
    cluster.stop()


@pytest.fixture
def db(nodes: Nodes) -> Iterator[redis.Redis]:
    with nodes.connect() as client:
        client.flushall()
        yield client


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[..., Nodes]]:
    """Starts a cluster that the test may damage."""

    def start(count: int, *flags: str) -> Nodes:
        cluster = Nodes(tmp_path, flags, nodes=count)
        stack.callback(cluster.stop)
        return cluster

    with ExitStack() as stack:
        yield start
