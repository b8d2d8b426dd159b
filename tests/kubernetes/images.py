"""Makes images without Docker or a registry, and imports them into containerd."""

import hashlib
import io
import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
from pathlib import Path

from programs import ROOT, Resource, run

PAUSE = "localhost/pause:1"
PAUSE_SOURCE = """#include <signal.h>
#include <unistd.h>
static void end(int number) { _exit(0); }
int main(void) { signal(SIGTERM, end); signal(SIGCHLD, SIG_IGN); for (;;) pause(); }"""
# As in deploy/Dockerfile.
VARIABLES = {"RIVERMARK_DATA_DIR": "/data", "RIVERMARK_CONFIG": "/etc/rivermark/rivermark.toml"}


def import_pause() -> None:
    with tempfile.TemporaryDirectory() as root:
        run("cc", "-static", "-Os", "-s", "-xc", "-", "-o", f"{root}/pause", stdin=PAUSE_SOURCE)
        import_directory(Path(root), PAUSE, 65535, {"Entrypoint": ["/pause"]})


def import_rivermark(binary: Path, tag: str) -> None:
    """Into the chart's default repository."""
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        run("strip", "-o", root / "rivermark", binary)
        (root / "rivermark").chmod(0o755)
        libraries = subprocess.run(["ldd", binary], capture_output=True, text=True, check=False).stdout
        files = {library: library for library in re.findall(r"(/\S+) \(0x", libraries)}
        files[VARIABLES["RIVERMARK_CONFIG"]] = str(ROOT / "deploy/image.toml")
        for target, source in files.items():
            (root / target[1:]).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(source, root / target[1:])
        variables = [f"{name}={value}" for name, value in VARIABLES.items()]
        settings = {"Entrypoint": ["/rivermark"], "Cmd": ["server"], "Env": variables}
        import_directory(root, f"docker.io/library/rivermark:{tag}", 10001, settings)


def released_binary(commit: str, directory: Path) -> Path:
    builds = ROOT / (os.environ.get("RIVERMARK_RELEASES") or "target/releases") / commit
    if (builds / "rivermark").exists():
        return builds / "rivermark"
    run("zstd", "--decompress", builds / "rivermark.zst", "-o", directory / commit)
    return directory / commit


def import_directory(root: Path, name: str, user: int, settings: Resource) -> None:
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        for path in sorted(root.iterdir()):
            tar.add(path, path.name)
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine],
        "os": "linux",
        "config": settings | {"User": f"{user}:{user}"},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.getvalue()).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    files = {"layer.tar": layer.getvalue()}
    files |= {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    with tarfile.open(root / "image.tar", "w") as tar:
        for file, data in files.items():
            entry = tarfile.TarInfo(file)
            entry.size = len(data)
            tar.addfile(entry, io.BytesIO(data))
    run("ctr", "--namespace=k8s.io", "images", "import", root / "image.tar")
