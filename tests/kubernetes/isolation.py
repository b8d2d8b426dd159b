"""Sets up the namespaces of story.py, so that Kubernetes can change nothing outside them."""

import os
import socket
from pathlib import Path

from programs import run

MACHINE = "10.77.0.1"
NAME_SERVER = "10.77.0.10"
SERVICES = "10.78.0.0/24"
PODS = "10.79.0.0/16"
# The machine's own container engine has its sockets and its state in these.
REPLACED = ["/run", "/opt", "/var/lib", "/var/log"]
# The kubelet insists on writing these, so it gets copies.
KERNEL_SETTINGS = [
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
]


def hierarchies() -> dict[str, str]:
    """The controllers of each cgroup hierarchy of version 1, and this process's cgroup in it."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    return {controllers: path for _, controllers, path in lines if controllers}


def isolate(directory: Path) -> None:
    interfaces = [name for _, name in socket.if_nameindex()]
    is_inside = b"story.py" in Path("/proc/1/cmdline").read_bytes() and os.getppid() == 1 and interfaces == ["lo"]
    assert is_inside, "this changes the network and the mounts, so run it through story.py"
    socket.sethostname("machine")
    replace_directories(directory)
    protect_kernel_settings(directory)
    (directory / "resolv.conf").write_text(f"nameserver {NAME_SERVER}\n")
    run("mount", "--bind", directory / "resolv.conf", "/etc/resolv.conf")
    # `unshare` has cut all propagation to the machine. This shares mounts only between the kubelet and its containers.
    run("mount", "--make-rshared", "/")
    network = f"""link set lo up
        link add machine type bridge
        address add {MACHINE}/24 dev machine
        address add {NAME_SERVER}/24 dev machine
        link set machine up
        route add {SERVICES} dev machine\n"""
    run("ip", "-batch", "-", stdin=network)
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")


def replace_directories(directory: Path) -> None:
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    for path in REPLACED[1:]:
        own = directory / path[1:]
        own.mkdir(parents=True)
        run("mount", "--bind", own, path)
    # A new /sys shows our network. The cgroup namespace makes our cgroups the roots of their hierarchies.
    run("mount", "-t", "sysfs", "-o", "ro", "sysfs", "/sys")
    run("mount", "-t", "tmpfs", "tmpfs", "/sys/fs/cgroup")
    for controllers in hierarchies():
        root = Path("/sys/fs/cgroup", controllers.removeprefix("name="))
        root.mkdir()
        options = f"none,{controllers}" if controllers.startswith("name=") else controllers
        run("mount", "-t", "cgroup", "-o", options, "cgroup", root)


def protect_kernel_settings(directory: Path) -> None:
    """Only those of our own network stay writable."""
    for path in ("/proc/sys", "/proc/sys/net"):
        run("mount", "--bind", path, path)
    run("mount", "-o", "remount,bind,ro", "/proc/sys")
    for name in KERNEL_SETTINGS:
        setting, copy = Path("/proc/sys", name), directory / name.replace("/", ".")
        if setting.exists():
            copy.write_text(setting.read_text())
            run("mount", "--bind", copy, setting)
