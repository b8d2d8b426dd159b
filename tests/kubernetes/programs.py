"""The programs that the tests run, and waiting for their effects."""

import os
import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
CHART = ROOT / "deploy/helm"
TOOLS = Path(os.environ.get("RIVERMARK_TEST_TOOLS", ROOT / "target/tools"))
HELM = TOOLS / "helm/bin/helm"
KUBERNETES = TOOLS / "kubernetes"
WEED = TOOLS / "seaweedfs/bin/weed"

Resource = dict[str, Any]


def require(*programs: str | Path) -> None:
    """Each is a path, or a name to look for in PATH."""
    for program in programs:
        if not shutil.which(program):
            raise FileNotFoundError(f"`{program}` is missing: `cargo xtask setup` installs it")


def binary() -> Path:
    return Path(os.environ.get("RIVERMARK_BIN", ROOT / "target/debug/rivermark")).resolve()


def run(*command: str | Path, stdin: str | None = None) -> str:
    """Returns the standard output of a command that has to succeed."""
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=400, check=False)
    assert result.returncode == 0, f"{' '.join(map(str, command))}\n{result.stdout}{result.stderr}"
    return result.stdout


def wait_until(what: str, holds: Callable[[], object], seconds: float = 150) -> None:
    """A failed command or connection counts as "not yet"."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with suppress(OSError, AssertionError):
            if holds():
                return
        time.sleep(0.5)
    raise TimeoutError(f"waited {seconds} s until {what}")


def issue_certificate(directory: Path, names: list[str]) -> None:
    """Writes tls.crt and tls.key for these DNS names, and ca.crt unless it exists."""
    require("openssl")
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc"]
    authority, key = directory / "ca.crt", directory / "ca.key"
    if not authority.exists():
        run(*request, "-subj", "/CN=CA", "-addext", "keyUsage=keyCertSign", "-keyout", key, "-out", authority)
    extensions = ["basicConstraints=CA:FALSE", "subjectAltName=" + ",".join(f"DNS:{name}" for name in names)]
    request += [word for extension in extensions for word in ("-addext", extension)]
    files = ["-keyout", str(directory / "tls.key"), "-out", str(directory / "tls.crt")]
    run(*request, "-subj", "/CN=rivermark", "-CA", authority, "-CAkey", key, *files)
