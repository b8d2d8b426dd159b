"""Moves this process, and all that it starts, into a network that has nothing but a loopback interface of its own.

There the nodes can take the ports that a suite insists on, and compiled tests, which own_servers.py cannot watch,
have no other server to reach.
"""

import ctypes
import fcntl
import os
import pathlib
import socket
import struct
import sys

CLONE_NEWUSER, CLONE_NEWNET = 0x1000_0000, 0x4000_0000
SIOCSIFFLAGS, IFF_UP = 0x8914, 1


def enter() -> None:
    """Must be called before the first thread starts."""
    user, group = os.geteuid(), os.getegid()
    try:
        # Python has os.unshare only from 3.12 on.
        if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWUSER | CLONE_NEWNET) != 0:
            raise OSError(os.strerror(ctypes.get_errno()))
        for name, line in (("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1")):
            pathlib.Path("/proc/self", name).write_text(line)
        with socket.socket() as control:
            fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
    except OSError as error:
        sys.exit(f"These suites need user and network namespaces ({error}). `cargo xtask clients redis-py` does not.")
