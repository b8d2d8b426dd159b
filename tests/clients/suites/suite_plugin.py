"""A pytest plugin for the suite of a library: selects the tests, expects some to fail, and counts the outcomes."""

import importlib
import json
import os
import pathlib
from collections import Counter

import own_servers
import pytest
from suite import matches

LIBRARY = importlib.import_module(os.environ["SUITE_LIBRARY"])
LEFT_OUT = importlib.import_module(LIBRARY.__name__ + "_left_out").LEFT_OUT
RUN = next(run for run in LIBRARY.RUNS if run.name == os.environ["SUITE_RUN"])
OUTCOMES: dict[str, str] = {}

own_servers.allow_only({int(port) for port in os.environ["SUITE_PORTS"].split(",")})


@pytest.hookimpl(trylast=True)
def pytest_sessionstart(session: pytest.Session) -> None:
    if hasattr(LIBRARY, "prepare"):
        LIBRARY.prepare(session, RUN.as_cluster)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    names = {item: item.nodeid.removeprefix("tests/").split("[")[0] for item in items}
    chosen = {item for item, name in names.items() if matches(name, RUN.patterns) and not matches(name, RUN.unstable)}
    config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
    items[:] = [item for item in items if item in chosen]
    for item in items:
        group = next((group for group in LEFT_OUT if matches(names[item], group.patterns)), None)
        if group:
            item.add_marker(pytest.mark.xfail(reason=group.reason, strict=True))


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.failed:
        OUTCOMES[report.nodeid] = "failed"
    elif report.skipped:
        OUTCOMES.setdefault(report.nodeid, "left out" if hasattr(report, "wasxfail") else "skipped")
    elif report.when == "call":
        OUTCOMES.setdefault(report.nodeid, "passed")


def pytest_sessionfinish() -> None:
    pathlib.Path(os.environ["SUITE_COUNTS"]).write_text(json.dumps(Counter(OUTCOMES.values())))
