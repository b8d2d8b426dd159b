"""Builds and runs the programs of docs/examples, with the commands in the table of the client guide."""

import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from conftest import BINARY, ROOT, require, wait_until

EXAMPLES = ROOT / "docs/examples"
JEDIS = Path(os.environ.get("RIVERMARK_TEST_JEDIS", ROOT / "target/tools/jedis"))
GUIDE = (ROOT / "docs/programming/clients.md").read_text()
ENVIRONMENT = {
    **{name: value for name, value in os.environ.items() if name not in ("RIVERMARK_URLS", "REDIS_URL", "STREAM")},
    "PATH": os.pathsep.join([str(Path(sys.executable).parent), str(Path(BINARY).parent), os.environ["PATH"]]),
    "PIP_DISABLE_PIP_VERSION_CHECK": "1",
    "PYTHONDONTWRITEBYTECODE": "1",
    # The optimizing compiler only costs CPU time in such short runs.
    "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
    # Debian's libraries, in place of downloads.
    "NODE_PATH": "/usr/share/nodejs",
    "GO111MODULE": "off",
    "GOPATH": "/usr/share/gocode",
}
# A program and a library for each language.
PREREQUISITES = {
    "python": ("python3", "/"),
    "node": ("node", "/usr/share/nodejs/redis"),
    "go": ("go", "/usr/share/gocode/src/github.com/gomodule/redigo"),
    "java": ("javac", str(JEDIS / "installed.txt")),
}


@dataclass(frozen=True)
class Language:
    name: str
    build: str
    producer: str
    worker: str

    def require_tools(self) -> None:
        program, library = PREREQUISITES[self.name]
        require(shutil.which(program, path=ENVIRONMENT["PATH"]), f"`{program}`")
        require(Path(library).exists(), library)

    def build_in(self, parent: Path) -> Path:
        """Builds a copy of the language's directory, unless an earlier test has."""
        directory = parent / self.name
        if not directory.exists():
            shutil.copytree(EXAMPLES / self.name, directory, ignore=shutil.ignore_patterns("node_modules", "target"))
            if self.name == "java":
                # The jars that `cargo xtask setup` has installed, in place of the download.
                (directory / "target").mkdir()
                (directory / "target/dependency").symlink_to(JEDIS)
            subprocess.run(self.build, shell=True, cwd=directory, env=ENVIRONMENT, check=True)
        return directory


LANGUAGES = [
    Language(name, *(cell.strip(" `") for cell in cells.split("|")))
    for name, cells in re.findall(r"^\| \[(\w+)\]\(\.\./examples/\w+\) \|[^|]*\|(.*)\|$", GUIDE, re.MULTILINE)
]
assert [language.name for language in LANGUAGES] == list(PREREQUISITES)


@dataclass
class Program:
    process: subprocess.Popen[bytes]
    log: Path

    def output(self) -> str:
        return self.log.read_text()

    def orders(self, verb: str) -> list[str]:
        """The orders that the program has reported as stored or processed."""
        return re.findall(rf"^{verb} (\S+).*\n", self.output(), re.MULTILINE)

    def wait_for(self, verb: str, count: int) -> None:
        wait_until(lambda: self.process.poll() is not None or len(self.orders(verb)) >= count)
        assert len(self.orders(verb)) >= count, self.output()


def stop(*programs: Program) -> None:
    """Sends SIGTERM to programs that must still be running, and must then exit cleanly."""
    for program in programs:
        assert program.process.poll() is None, program.output()
        program.process.terminate()
    for program in programs:
        # A JVM reports the signal even after a clean shutdown.
        expected = 128 + signal.SIGTERM if "java" in program.process.args[-1] else 0
        assert program.process.wait(60) == expected, program.output()


@contextmanager
def running(script: str, directory: Path, **variables: str) -> Iterator[Program]:
    """Runs shell commands, and kills whatever is left of them at the end."""
    with tempfile.NamedTemporaryFile() as log:
        options = {"cwd": directory, "env": {**ENVIRONMENT, **variables}, "stdout": log, "stderr": log}
        with subprocess.Popen(["sh", "-ec", script], start_new_session=True, **options) as process:
            program = Program(process, Path(log.name))
            try:
                yield program
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                # pytest shows it if the test fails.
                print(f"$ {script}\n{program.output()[-2000:]}")


def urls(*ports: int) -> str:
    return ",".join(f"redis://127.0.0.1:{port}" for port in ports)
