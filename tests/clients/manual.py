"""Runs the examples of the manual as a reader would, on free ports and with the binary under test."""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

from conftest import BINARY, NODES, ROOT, free_base_port, wait_until

DEFAULT_PORT = 6379
ENTRY_ID = r"\b\d{13}-\d+\b"
# The client, TLS, HTTP and RPC ports of a node.
PORT_OFFSETS = (0, 1000, 2000, 10000)
# The distance from the first node's ports to those of the router of `dev`.
ROUTER_OFFSET = 11


def blocks(page: str, *languages: str) -> list[tuple[str, str]]:
    """The language and the text of each code block of a page, or of those in the given languages.

    `PAGE#Heading` selects a second-level section.
    """
    path, _, heading = page.partition("#")
    text = (ROOT / path).read_text()
    if heading:
        text = text.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    found = re.findall(r"^```(\w*)\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)
    found = [(language, text) for language, text in found if language in languages or not languages]
    assert found, f"{page} has no such code block: {languages}"
    return found


def promised_output(example: str) -> list[str]:
    return re.findall(r"# prints: (.*)$", example, re.MULTILINE)


class Terminal:
    """A shell in an empty directory. Whatever it starts in the background ends with `close`."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.base = directory, free_base_port(others=[ROUTER_OFFSET])
        self.jobs: list[subprocess.Popen[bytes]] = []
        programs = directory / "bin"
        programs.mkdir()
        (programs / "rivermark").symlink_to(Path(BINARY).resolve())
        self.environment = os.environ | {
            "PATH": f"{programs}:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "RIVERMARK_ADDRESS": self.localize("127.0.0.1:8379"),
        }

    def localize(self, text: str) -> str:
        """Replaces the default ports of three nodes, also where a command leaves them out."""
        text = text.replace("cargo run --release --", "rivermark").replace("cargo dev", "rivermark dev")
        text = text.replace("target/debug/rivermark", "rivermark")
        text = re.sub(r"\brivermark (dev|chaos)\b", rf"\g<0> --port {DEFAULT_PORT}", text)
        # Without --no-raw, replies look different in a pipe than in a terminal. A later -p or --raw takes precedence.
        text = text.replace("redis-cli ", f"redis-cli --no-raw -p {DEFAULT_PORT} ")
        shifts = [offset + node for offset in PORT_OFFSETS for node in range(NODES)]
        ports = {str(DEFAULT_PORT + shift): str(self.base + shift) for shift in shifts}
        return re.sub(r"\b\d+\b", lambda number: ports.get(number[0], number[0]), text)

    def start(self, script: str) -> tuple[subprocess.Popen[bytes], Path]:
        """Starts a script in a process group of its own, and returns it with the file that gets its output."""
        output = self.directory / f"output-{len(self.jobs)}"
        with output.open("w") as file:
            job = subprocess.Popen(
                ["bash", "-c", self.localize(script)],
                cwd=self.directory,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        self.jobs.append(job)
        return job, output

    def start_cluster(self, command: str) -> tuple[subprocess.Popen[bytes], str]:
        """Starts `rivermark dev`, and returns it with what it has printed once it is ready."""
        dev, output = self.start(f"exec {command}")
        wait_until(lambda: dev.poll() is not None or output.read_text().endswith("\nready\n"))
        assert dev.poll() is None, output.read_text()
        return dev, output.read_text()

    def attempt(self, script: str) -> tuple[int, str]:
        job, output = self.start(script)
        if job.wait() != 0:
            # It may have left children in its group.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(job.pid, signal.SIGKILL)
        return job.returncode, output.read_text()

    def run(self, script: str) -> str:
        """Runs a script in which every command must succeed, and returns its output."""
        status, output = self.attempt(f"set -eo pipefail\n{script}")
        assert status == 0, f"{script}\n{output}"
        return output

    def close(self) -> None:
        for job in self.jobs:
            if job.poll() is None:
                os.killpg(job.pid, signal.SIGKILL)
                job.wait()


def as_shell(language: str, example: str) -> str:
    return f"python3 -c {shlex.quote(example)}\n" if language == "python" else example


def matches(shown: str, output: str, ids: dict[str, str]) -> bool:
    """Whether the output is as the page shows it. `…` stands for anything, and `ids` maps its ids to real ones."""
    shown, output = (" ".join(text.split()) for text in (shown, output))
    pattern = ".*".join(re.escape(part.strip()) for part in re.sub(ENTRY_ID, "<id>", shown).split("…"))
    found = re.fullmatch(pattern.replace("<id>", f"({ENTRY_ID})"), output)
    if not found:
        return False
    pairs = zip(re.findall(ENTRY_ID, shown), found.groups(), strict=True)
    return all(ids.setdefault(on_page, real) == real for on_page, real in pairs) and len({*ids.values()}) == len(ids)


def follow(terminal: Terminal, block: str, ids: dict[str, str], eventually: tuple[str, ...]) -> None:
    """Types the `$` lines of a block. A reader takes a moment before each, so those in `eventually` are repeated.

    They must change nothing until their output is the expected one.
    """
    for command, shown in re.findall(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", block, re.MULTILINE):
        if command.startswith("rivermark dev"):
            _, output = terminal.start_cluster(command)
            assert matches(terminal.localize(shown), output, ids), output
        elif command.startswith("rivermark server") or command.endswith("&"):
            terminal.start(f"exec {command.removesuffix('&')}")
        else:
            typed = re.sub(ENTRY_ID, lambda on_page: ids[on_page[0]], command)
            deadline = time.monotonic() + (60 if command.startswith(eventually) else 0)
            while not matches(shown, output := terminal.attempt(typed)[1], ids):
                assert time.monotonic() < deadline, f"$ {typed}\n{output}"
                time.sleep(0.3)
