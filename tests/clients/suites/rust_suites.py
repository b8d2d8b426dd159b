"""Builds and runs the tests that are published with client libraries for Rust."""

import functools
import json
import os
import pathlib
import re
import shutil
import subprocess
from collections import Counter

from suite import LeftOut, Run, matches

PACKAGE = pathlib.Path(__file__).resolve().parent / "rust"
PORT = 6379
RUN_SECONDS_MAX = 900

UNUSED_MODULE = r"(?m)^(pub )?mod (docker|geo|hashes|hyperloglog|keys|lists|lua|pubsub|sets|sorted_sets)\b"
EDITS = {
    # Each test would start a server on a new port.
    "redis/support/mod.rs": (r"get_random_available_port\(\)", str(PORT)),
    # Most of the build would go into modules that control containers or test other types.
    **{
        f"fred/integration/{file}.rs": (UNUSED_MODULE, r"#[cfg(any())] \g<0>")
        for file in ("mod", "centralized", "clustered")
    },
}


def cargo(folder: pathlib.Path, *arguments: str) -> list[dict]:
    # The tests are older than the compiler, and not ours to fix.
    environment = os.environ | {"RUSTFLAGS": "--cap-lints allow", "CARGO_TARGET_DIR": str(folder / "target")}
    printed = subprocess.check_output(["cargo", *arguments, "--locked"], cwd=folder, env=environment)
    return [json.loads(line) for line in printed.splitlines()]


def place(file: pathlib.Path, text: str) -> None:
    """Leaves a file untouched if it is up to date, so that it is compiled only once."""
    if not file.exists() or file.read_text() != text:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)


@functools.cache
def build(downloads: pathlib.Path) -> dict[str, str]:
    """Returns the test programs by their names."""
    folder = downloads / "rust"
    shutil.copytree(PACKAGE, folder, dirs_exist_ok=True)
    [metadata] = cargo(folder, "metadata", "--format-version=1")
    for package in metadata["packages"]:
        if package["name"] in ("redis", "fred"):
            tests = pathlib.Path(package["manifest_path"]).with_name("tests")
            for file in tests.rglob("*.rs"):
                name = f"{package['name']}/{file.relative_to(tests)}"
                text = file.read_text()
                place(folder / name, re.sub(*EDITS[name], text) if name in EDITS else text)
    messages = cargo(folder, "build", "--tests", "--keep-going", "--message-format=json-render-diagnostics")
    return {message["target"]["name"]: message["executable"] for message in messages if message.get("executable")}


def run_tests(programs: dict[str, str], run: Run, left_out: tuple[LeftOut, ...], variables: dict[str, str]) -> Counter:
    """Returns how many tests passed, failed and so on, and prints the output if one did not end as expected."""
    found = Counter()
    for name in run.files():
        listed = re.findall(r"^(\S+): test$", subprocess.check_output([programs[name], "--list"], text=True), re.M)
        tests = [test for test in listed if matches(f"{name}::{test}", run.patterns)]
        assert tests, f"no test of {name} is selected"
        command = [programs[name], "--test-threads=1", "--exact", *tests]
        ran = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=RUN_SECONDS_MAX)
        results = dict(re.findall(r"^test (\S+) .*\.\.\. (ok|FAILED|ignored)", ran.stdout, re.M))
        for test in tests:
            is_listed = any(matches(f"{name}::{test}", group.patterns) for group in left_out)
            expected = {"ignored": "skipped"} | ({"FAILED": "left out"} if is_listed else {"ok": "passed"})
            outcome = expected.get(results.get(test), "failed")
            found[outcome] += 1
            if outcome == "failed":
                output = (
                    ran.stdout.partition(f"---- {test} stdout ----")[2].partition("\n\n\n")[0].partition("\n---- ")[0]
                )
                reason = "passes, but is listed as left out" if results.get(test) == "ok" else output or ran.stderr
                print(f"FAILED {name}::{test}: {reason.strip()}")
    return found
