"""Runs the test suites of client libraries against a cluster: `cargo xtask clients` starts this program."""

import argparse
import importlib
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from types import ModuleType

HERE = pathlib.Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent))

import own_network  # noqa: E402
import rust_suites  # noqa: E402
from conftest import Cluster, set_redirects  # noqa: E402
from suite import Run  # noqa: E402

MODULES = map(importlib.import_module, ("redis_py", "coredis_py", "redis_rs", "fred"))
LIBRARIES = {library.NAME: library for library in MODULES}
"""A library's SOURCE names its source distribution for Python. It is None for Rust."""
COUNTED = ("passed", "failed", "left out", "skipped")


def run_pytest(library: ModuleType, run: Run, downloads: pathlib.Path, cluster: Cluster) -> Counter:
    [archive] = downloads.glob(f"*sources/{library.SOURCE}-*.tar.gz")
    shutil.unpack_archive(archive, cluster.data_dir, filter="data")
    source = cluster.data_dir / archive.name.removesuffix(".tar.gz")
    if hasattr(library, "adapt"):
        library.adapt(source)
    counts = cluster.data_dir / "counts.json"
    environment = {
        "PYTHONPATH": os.pathsep.join([str(HERE), os.environ.get("PYTHONPATH", "")]),
        "PYTHONDONTWRITEBYTECODE": "1",
        "SUITE_COUNTS": str(counts),
        "SUITE_LIBRARY": library.__name__,
        "SUITE_PORTS": ",".join(map(str, cluster.ports)),
        "SUITE_RUN": run.name,
    }
    command = [sys.executable, "-m", "pytest", "-q", "-p", "suite_plugin", "-p", "no:cacheprovider", "--timeout=30"]
    command += ["--tb=line", "--disable-warnings", "--durations=5", "-o", "addopts=", "-o", "filterwarnings="]
    command += library.arguments(cluster.ports[0], len(cluster.ports), run.as_cluster)
    command += [f"tests/{file}" for file in run.files()]
    status = subprocess.run(command, cwd=source, env=os.environ | environment, check=False).returncode
    found = Counter(json.loads(counts.read_text())) if counts.exists() else Counter()
    if status != 0 and not found["failed"]:
        found["failed"] = 1  # The tests could not start.
    return found


def run_tests(library: ModuleType, run: Run, downloads: pathlib.Path) -> Counter:
    """Runs some tests of a library against a new cluster, and returns how many passed, failed and so on."""
    print(f"\n--- {library.NAME}, {run.name}", flush=True)
    with tempfile.TemporaryDirectory(prefix="rivermark-suites-") as folder:
        cluster = Cluster(folder, base=run.port)
        try:
            if run.as_cluster:
                cluster.wait_until_all_lead()
            set_redirects(cluster, "yes" if run.as_cluster else "no")
            if library.SOURCE:
                found = run_pytest(library, run, downloads, cluster)
            else:
                left_out = importlib.import_module(library.__name__ + "_left_out").LEFT_OUT
                variables = library.variables(cluster, run)
                found = rust_suites.run_tests(rust_suites.build(downloads), run, left_out, variables)
            cluster.check_replicas()
        finally:
            cluster.stop()
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="only the tests that every change must pass")
    parser.add_argument("--library", action="append", choices=LIBRARIES, help="only the tests of this library")
    parser.add_argument("downloads", type=pathlib.Path, help="the folder for the sources of the libraries")
    arguments = parser.parse_args()
    downloads = arguments.downloads.resolve()
    libraries = [LIBRARIES[name] for name in arguments.library or LIBRARIES]
    if arguments.quick:
        runs = [(library, library.QUICK) for library in libraries if hasattr(library, "QUICK")]
    else:
        runs = [(library, run) for library in libraries for run in library.RUNS]
    if not all(library.SOURCE for library, _ in runs):
        rust_suites.build(downloads)  # While the registry is within reach.
    if any(run.port for _, run in runs):
        own_network.enter()
    totals = {library.NAME: Counter() for library, _ in runs}
    for library, run in runs:
        totals[library.NAME] += run_tests(library, run, downloads)
    print()
    for name, found in totals.items():
        print(f"{name}: " + ", ".join(f"{found[outcome]} {outcome}" for outcome in COUNTED))
    sys.exit(any(found["failed"] for found in totals.values()))


if __name__ == "__main__":
    main()
