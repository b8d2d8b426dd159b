"""Backups into stores that are stricter than SeaweedFS, and over a slow link."""

import base64
import hashlib
import hmac
import http.server
import os
import re
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.parse import parse_qs, parse_qsl, quote, unquote, urlencode, urlsplit

import pytest
import redis
from conftest import BINARY, PATIENT, free_base_port, program_path

MIB = 1 << 20


class StrictStore(http.server.BaseHTTPRequestHandler):
    """One upload. It checks signatures like Amazon, checksums like Object Lock, and the sizes of parts like R2."""

    protocol_version = "HTTP/1.1"
    parts: dict[int, bytes]
    body: bytes

    def parse_request(self) -> bool:
        if not super().parse_request():
            return False
        self.body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        if code := self.signature_error():
            self.respond(403, f"<Error><Code>{code}</Code></Error>")
        return not code

    def signature_error(self) -> str | None:
        """Verifies Signature Version 4."""
        pattern = r"AWS4-HMAC-SHA256 Credential=id/(\S+), ?SignedHeaders=(\S+), ?Signature=(\w+)"
        if not (match := re.fullmatch(pattern, self.headers["Authorization"] or "")):
            return "AuthorizationHeaderMalformed"
        scope, signed, signature = match.groups()
        sent = {name.lower() for name in self.headers}
        required = {name for name in sent if name in ("host", "content-md5") or name.startswith("x-amz-")}
        if not required <= set(signed.split(";")):
            return "AccessDenied"
        digest = self.headers["x-amz-content-sha256"]
        if digest not in (hashlib.sha256(self.body).hexdigest(), "UNSIGNED-PAYLOAD"):
            return "XAmzContentSHA256Mismatch"
        url = urlsplit(self.path)
        query = urlencode(sorted(parse_qsl(url.query, keep_blank_values=True)), quote_via=quote)
        headers = "".join(f"{name}:{self.headers[name]}\n" for name in signed.split(";"))
        request = "\n".join([self.command, url.path, query, headers, signed, digest])
        date = self.headers["x-amz-date"]
        text = "\n".join(["AWS4-HMAC-SHA256", date, scope, hashlib.sha256(request.encode()).hexdigest()])
        key = b"AWS4secret"
        for part in (date[:8], "us-east-1", "s3", "aws4_request", text):
            key = hmac.digest(key, part.encode(), "sha256")
        return None if key.hex() == signature else "SignatureDoesNotMatch"

    def respond(self, status: int, body: str = "") -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body.encode())))
        self.send_header("ETag", '"tag"')
        self.end_headers()
        self.wfile.write(body.encode())

    def do_HEAD(self) -> None:
        self.respond(404)

    def do_GET(self) -> None:
        self.respond(404, "<Error><Code>NoSuchKey</Code></Error>")

    def do_DELETE(self) -> None:
        self.respond(204)

    def do_PUT(self) -> None:
        if self.headers["Content-MD5"] != base64.b64encode(hashlib.md5(self.body).digest()).decode():
            return self.respond(400, "<Error><Code>InvalidRequest</Code></Error>")
        self.parts[int(parse_qs(urlsplit(self.path).query)["partNumber"][0])] = self.body
        return self.respond(200)

    def do_POST(self) -> None:
        sizes = {len(part) for _, part in sorted(self.parts.items())[:-1]}
        if "uploadId" not in self.path:
            self.respond(200, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
        elif "refused" in self.path or len(sizes) > 1:
            self.respond(200, "<Error><Code>InvalidPart</Code><Message>unequal parts</Message></Error>")
        else:
            self.respond(200, '<CompleteMultipartUploadResult><ETag>"tag"</ETag></CompleteMultipartUploadResult>')

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def node_with(mib: int, directory: Path, port: int, *flags: str) -> Iterator[list[str]]:
    """Yields the command that backs it up."""
    addresses = [f"--rpc-address=127.0.0.1:{port + 10000}", f"--http-address=127.0.0.1:{port + 2000}"]
    command = [BINARY, "server", f"--data-dir={directory}/data", f"--port={port}", "--shards=3", "--log-level=error"]
    at = f"--address=127.0.0.1:{port + 2000}"
    with subprocess.Popen([*command, *addresses, *flags]) as node:
        try:
            subprocess.run([BINARY, "health", "--wait-seconds=60", at], check=True)
            with redis.Redis(port=port, **PATIENT) as client:
                for number in range(mib * 4):
                    client.xadd(f"orders:{number % 4}", {"noise": os.urandom(MIB // 4)})
            yield [BINARY, "backup", at]
        finally:
            node.kill()


def test_a_strict_store_with_a_self_signed_certificate(tmp_path: Path) -> None:
    certificate, key = tmp_path / "store.crt", tmp_path / "store.key"
    request = "req -x509 -newkey rsa:2048 -nodes -days 1 -subj /CN=store -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([program_path("openssl"), *request.split(), "-out", certificate, "-keyout", key], check=True)
    tls, StrictStore.parts = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), {}
    tls.load_cert_chain(certificate, key)
    with (
        http.server.ThreadingHTTPServer(("127.0.0.1", 0), StrictStore) as store,
        node_with(20, tmp_path, free_base_port()) as backup,
    ):
        store.socket = tls.wrap_socket(store.socket, server_side=True)
        threading.Thread(target=store.serve_forever, daemon=True).start()
        environment = {
            "AWS_ENDPOINT_URL": f"https://127.0.0.1:{store.server_port}",
            "AWS_ACCESS_KEY_ID": "id",
            "AWS_SECRET_ACCESS_KEY": "secret",
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_MAX_ATTEMPTS": "1",
        }
        trusting = environment | {"AWS_CA_BUNDLE": str(certificate)}
        for name, variables, status, message in [
            ("untrusted", environment, 1, "AWS_CA_BUNDLE"),
            ("forged", trusting | {"AWS_SECRET_ACCESS_KEY": "wrong"}, 1, "SignatureDoesNotMatch"),
            ("refused", trusting, 1, "InvalidPart"),
            ("complete", trusting, 0, ""),
        ]:
            result = subprocess.run([*backup, f"s3://backups/{name}"], env=variables, capture_output=True, text=True)
            assert result.returncode == status and message in result.stderr, result.stderr
        store.shutdown()
    assert len(StrictStore.parts) == 3
    (tmp_path / "object").write_bytes(b"".join(part for _, part in sorted(StrictStore.parts.items())))
    subprocess.run([BINARY, "backup", "--verify", tmp_path / "object"], check=True)


class StrictObjects(StrictStore):
    """Whole objects. It takes only conditional writes with checksums, and loses the answer to each that succeeds."""

    objects: dict[str, bytes]

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        if "list-type" in url.query:
            prefix = parse_qs(url.query)["prefix"][0]
            row = "<Contents><Key>{}</Key><Size>{}</Size><LastModified>2027-01-01T00:00:00Z</LastModified></Contents>"
            found = {key: body for key, body in self.objects.copy().items() if key.startswith(prefix)}
            rows = "".join(row.format(key, len(body)) for key, body in found.items())
            return self.respond(200, f"<ListBucketResult>{rows}</ListBucketResult>")
        if (body := self.objects.get(self.key())) is None:
            return super().do_GET()
        part = body[: int(self.headers["Range"].removeprefix("bytes=0-")) + 1]
        self.send_response(206)
        self.send_header("Content-Length", str(len(part)))
        self.send_header("Content-Range", f"bytes 0-{len(part) - 1}/{len(body)}")
        self.end_headers()
        self.wfile.write(part)
        return None

    def do_PUT(self) -> None:
        checksum = base64.b64encode(hashlib.md5(self.body).digest()).decode()
        if self.headers["Content-MD5"] != checksum or self.headers["If-None-Match"] != "*":
            return self.respond(400, "<Error><Code>InvalidRequest</Code></Error>")
        if self.key() in self.objects:
            return self.respond(412, "<Error><Code>PreconditionFailed</Code></Error>")
        self.objects[self.key()] = self.body
        return self.respond(500, "<Error><Code>InternalError</Code></Error>")

    def key(self) -> str:
        return unquote(urlsplit(self.path).path).removeprefix("/backups/")


@pytest.mark.timeout(180)
def test_an_archive_in_a_strict_store_that_loses_answers(tmp_path: Path) -> None:
    StrictObjects.objects = {}
    location = "s3://backups/größe 1"
    with (
        http.server.ThreadingHTTPServer(("127.0.0.1", 0), StrictObjects) as store,
        node_with(5, tmp_path, free_base_port()) as backup,
    ):
        threading.Thread(target=store.serve_forever, daemon=True).start()
        environment = {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{store.server_port}",
            "AWS_ACCESS_KEY_ID": "id",
            "AWS_SECRET_ACCESS_KEY": "secret",
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_MAX_ATTEMPTS": "2",
        }
        follow = [*backup, "--follow", location]
        with subprocess.Popen(follow, env=environment, stdout=subprocess.PIPE, text=True) as archiver:
            try:
                assert any("the archive is complete" in line for line in archiver.stdout or [])
            finally:
                archiver.kill()
        result = subprocess.run([*backup, "--verify", location], env=environment, capture_output=True, text=True)
        assert result.returncode == 0 and "OK: 4 streams with 20 entries" in result.stdout, result.stderr
        store.shutdown()


def forward_slowly(source: socket.socket, sink: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(16384):
            sink.sendall(data)
            time.sleep(len(data) / MIB)
    with suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


@pytest.mark.timeout(180)
def test_a_slow_link_does_not_interrupt_a_backup(tmp_path: Path) -> None:
    def serve() -> None:
        with suppress(OSError):
            while near := listener.accept()[0]:
                far = socket.create_connection(("127.0.0.1", port + 10000))
                for ends in (near, far), (far, near):
                    threading.Thread(target=forward_slowly, args=ends, daemon=True).start()

    port = free_base_port()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        with node_with(12, tmp_path, port, f"--advertise-rpc-address=127.0.0.1:{listener.getsockname()[1]}") as backup:
            result = subprocess.run([*backup, tmp_path / "slow.backup"], capture_output=True, text=True)
    assert result.returncode == 0 and "not responding" not in result.stderr, result.stderr
