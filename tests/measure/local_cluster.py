"""A `rivermark dev` cluster to measure, and a client that takes little processor time from it."""

import contextlib
import json
import os
import re
import socket
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

BINARY = os.environ.get("RIVERMARK_BIN", str(Path(__file__).parents[2] / "target/release/rivermark"))
PORT = int(os.environ.get("MEASURE_PORT", "7611"))
PORTS = [PORT, PORT + 1, PORT + 2]
END = b"$7\r\nthe-end\r\n"


def encode(line: str) -> bytes:
    words = line.encode().split(b" ")
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


class Client:
    """It does not parse replies, but finds their end by that of an ECHO."""

    def __init__(self, port: int = PORT) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def send(self, requests: bytes) -> None:
        self.socket.sendall(requests + b"ECHO the-end\r\n")

    def receive(self) -> bytes:
        """The last kilobytes of the replies."""
        tail = b""
        while not tail.endswith(END):
            received = self.socket.recv(1 << 16)
            if not received:
                raise ConnectionError("the node closed the connection")
            tail = (tail + received)[-16384:]
        return tail.removesuffix(END)

    def ask(self, line: str) -> bytes:
        self.send(encode(line))
        return self.receive()

    def must(self, line: str) -> bytes:
        reply = self.ask(line)
        assert not re.match(rb"-[A-Z]", reply), (line[:50], reply)
        return reply

    def pour(self, requests: bytes | Iterable[str]) -> bytes:
        """Sends many requests, and reads meanwhile. Lines are sent as inline commands."""
        encoded = requests if isinstance(requests, bytes) else ("\r\n".join(requests) + "\r\n").encode()
        sender = threading.Thread(target=self.send, args=(encoded,))
        sender.start()
        tail = self.receive()
        sender.join()
        return tail


@dataclass
class Cluster:
    pids: list[int]
    folder: str

    def resident_mib(self, which: str = "VmRSS") -> list[int]:
        texts = [Path(f"/proc/{pid}/status").read_text() for pid in self.pids]
        return [int(re.findall(rf"{which}:\s+(\d+)", text)[0]) >> 10 for text in texts]

    def reset_peaks(self) -> None:
        for pid in self.pids:
            Path(f"/proc/{pid}/clear_refs").write_text("5")

    def shards(self) -> list[dict]:
        with urllib.request.urlopen(f"http://127.0.0.1:{PORT + 2000}/v1/status", timeout=30) as response:
            return json.load(response)["shards"]

    def terms(self) -> int:
        """Rises with every election."""
        return sum(shard["term"] for shard in self.shards())

    def settled(self) -> "Cluster":
        """Waits until the leaders of a new cluster have moved to the nodes that they prefer."""
        for _ in range(300):
            if all(shard["leader"] == shard["replicas"][0]["node"] for shard in self.shards()):
                break
            time.sleep(0.1)
        return self


@contextlib.contextmanager
def running() -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as folder:
        command = [BINARY, "dev", "--port", str(PORT), "--data-dir", folder, "--format", "json"]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as dev:
            try:
                assert dev.stdout is not None
                assert dev.stdout.readline(), "the cluster did not start"
                infos = [Client(port).must("INFO server") for port in PORTS]
                yield Cluster([int(re.findall(rb"process_id:(\d+)", info)[0]) for info in infos], folder).settled()
            finally:
                dev.terminate()
