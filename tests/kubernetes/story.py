"""Runs test_story.py in namespaces and cgroups of its own, which end with it. Their network has no way out.

Needs root. Arguments go to pytest.
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import isolation
from programs import HELM, KUBERNETES, ROOT, TOOLS, WEED, binary, require

INSIDE = "--inside"
UNSHARE = [
    "unshare",
    "--pid",
    "--fork",
    "--kill-child",
    "--net",
    "--mount",
    "--mount-proc",
    "--uts",
    "--ipc",
    "--cgroup",
]


def obstacle() -> str | None:
    """Why this machine cannot run the test."""
    if os.geteuid() != 0:
        return "only root can create its namespaces and cgroups"
    if not Path("/sys/fs/cgroup/memory").is_dir():
        return "it needs cgroups of version 1. Boot with systemd.unified_cgroup_hierarchy=0, or use a virtual machine"
    for path in (ROOT, TOOLS, binary(), Path(tempfile.gettempdir()), Path(sys.executable).resolve()):
        if any(path.is_relative_to(hidden) for hidden in isolation.REPLACED):
            return f"{path} is in a directory that it replaces: {', '.join(isolation.REPLACED)}"
    try:
        require(HELM, KUBERNETES / "bin/kubelet", WEED, "containerd", "ctr", "runc", "iptables", "ip", "openssl")
        require("unshare", "nsenter", "cc", "strip", "zstd")
    except FileNotFoundError as error:
        return str(error)
    trial = subprocess.run([*UNSHARE, "iptables", "--table=nat", "--list"], capture_output=True, text=True, check=False)
    return f"it needs namespaces with iptables: {trial.stderr.strip()}" if trial.returncode else None


def create_cgroups() -> list[Path]:
    """Ours are below those of this process, so that its limits still apply."""
    groups = []
    for controllers, path in isolation.hierarchies().items():
        parent = Path("/sys/fs/cgroup", controllers.removeprefix("name="), path.lstrip("/"))
        group = parent / f"rivermark-kubernetes-{os.getpid()}"
        group.mkdir()
        groups.append(group)
        if controllers == "cpuset":
            for name in ("cpuset.cpus", "cpuset.mems"):
                (group / name).write_text((parent / name).read_text())
        if "cpu" in controllers.split(","):
            # On a busy machine, the whole cluster would otherwise get the CPU time of one process.
            (group / "cpu.shares").write_text("4096")
    return groups


def remove_cgroup(group: Path) -> None:
    """The kernel needs a moment to end the processes of a namespace."""
    for _ in range(300):
        with suppress(OSError):
            for directory, _, _ in os.walk(group, topdown=False):
                Path(directory).rmdir()
            return
        time.sleep(0.1)
    print(f"cannot remove {group}", file=sys.stderr)


def outside() -> int:
    if reason := obstacle():
        sys.exit(f"this machine cannot run the test on Kubernetes: {reason}")
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    environment["PATH"] = os.pathsep.join([str(HELM.parent), str(KUBERNETES / "bin"), environment["PATH"]])
    environment["PYTHONDONTWRITEBYTECODE"] = "1"
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    groups = create_cgroups()

    def join_cgroups() -> None:
        for group in groups:
            (group / "cgroup.procs").write_text(str(os.getpid()))

    try:
        command = [*UNSHARE, sys.executable, __file__, INSIDE, *sys.argv[1:]]
        return subprocess.run(command, env=environment, preexec_fn=join_cgroups, check=False).returncode
    finally:
        for group in groups:
            remove_cgroup(group)


def inside() -> int:
    """Process 1 of the namespaces. It has to reap the orphans that containerd leaves."""
    story = Path(__file__).with_name("test_story.py")
    pytest = subprocess.Popen([sys.executable, "-m", "pytest", "-xvs", "--tb=short", story, *sys.argv[2:]])
    while True:
        process, status = os.wait()
        if process == pytest.pid:
            return os.waitstatus_to_exitcode(status)


if __name__ == "__main__":
    sys.exit(inside() if sys.argv[1:2] == [INSIDE] else outside())
