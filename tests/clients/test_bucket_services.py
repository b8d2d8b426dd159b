"""An archive in a bucket with what Amazon puts around it: KMS, cold storage, STS and the credentials of containers."""

import http.server
import json
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import ClassVar
from urllib.parse import parse_qs, urlsplit

import pytest
from conftest import free_base_port, wait_until
from test_buckets import StrictObjects, StrictStore, node_with

LOCATION = "s3://backups/prod"
ENCRYPTION = "x-amz-server-side-encryption"
EXPIRATION = "2100-01-01T00:00:00Z"


class Bucket(StrictObjects):
    """Its policy demands a KMS key, KMS throttles every other write, and only some session tokens are valid."""

    tokens: ClassVar[set[str]]
    cold: ClassVar[set[str]]
    is_conditional: ClassVar[bool]
    requests: ClassVar[list[str]]

    def parse_request(self) -> bool:
        if not super().parse_request():
            return False
        if refusal := self.refusal():
            self.respond(refusal[0], f"<Error><Code>{refusal[1]}</Code></Error>")
        return not refusal

    def refusal(self) -> tuple[int, str] | None:
        creates = self.path.endswith("?uploads=") or (self.command == "PUT" and "uploadId" not in self.path)
        key = (self.headers[ENCRYPTION], self.headers[f"{ENCRYPTION}-aws-kms-key-id"])
        if self.headers["x-amz-security-token"] not in self.tokens:
            return 400, "ExpiredToken"
        if creates and key != ("aws:kms", "alias/backups"):
            return 403, "AccessDenied"
        if not creates and key != (None, None):
            return 400, "InvalidArgument"
        self.requests.append(self.command)
        if self.command == "PUT" and self.requests.count("PUT") % 2 == 1:
            return 400, "ThrottlingException"
        return (403, "InvalidObjectState") if self.command == "GET" and self.key() in self.cold else None

    def do_PUT(self) -> None:  # noqa: N802
        if "uploadId" in self.path:
            return StrictStore.do_PUT(self)
        if self.is_conditional and self.key() in self.objects:
            return self.respond(412, "<Error><Code>PreconditionFailed</Code></Error>")
        self.objects[self.key()] = self.body
        return self.respond(200)


class Roles(http.server.BaseHTTPRequestHandler):
    """The agent of a container, and STS."""

    def do_GET(self) -> None:
        keys = {"AccessKeyId": "id", "SecretAccessKey": "secret", "Token": "role", "Expiration": EXPIRATION}
        expected = "agent" if self.path == "/guarded" else None
        self.answer(json.dumps(keys), is_allowed=self.headers["Authorization"] == expected)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()
        keys = {"AccessKeyId": "id", "SecretAccessKey": "secret", "SessionToken": "role", "Expiration": EXPIRATION}
        text = "".join(f"<{name}>{value}</{name}>" for name, value in keys.items())
        for name in ["Credentials", "AssumeRoleWithWebIdentityResult", "AssumeRoleWithWebIdentityResponse"]:
            text = f"<{name}>{text}</{name}>"
        self.answer(text, is_allowed=parse_qs(urlsplit(self.path).query or body)["WebIdentityToken"] == ["pod"])

    def answer(self, text: str, *, is_allowed: bool) -> None:
        self.send_response(200 if is_allowed else 403)
        self.end_headers()
        self.wfile.write(text.encode() if is_allowed else b"")

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def serving(handler: type[http.server.BaseHTTPRequestHandler]) -> Iterator[str]:
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


class Site:
    """A node, and the command that backs it up into the bucket."""

    def __init__(self, backup: list[str], url: str, directory: Path) -> None:
        self.backup, self.keys = backup, directory / "keys"
        self.environment = {
            "AWS_ENDPOINT_URL_S3": url,
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_SHARED_CREDENTIALS_FILE": str(self.keys),
            "AWS_SSE_KMS_KEY_ID": "alias/backups",
        }
        self.renew("first")

    def renew(self, token: str) -> None:
        self.keys.write_text(
            f"[default]\naws_access_key_id=id\naws_secret_access_key=secret\naws_session_token={token}"
        )
        Bucket.tokens = {token}

    def run(self, *words: str, **variables: str) -> tuple[int, str]:
        done = subprocess.run([*self.backup, *words], env=self.environment | variables, capture_output=True, text=True)
        return done.returncode, done.stdout + done.stderr

    def status(self) -> dict:
        program, _, address = self.backup
        command = [program, "cluster", "status", "--format=json", address]
        return json.loads(subprocess.run(command, capture_output=True).stdout)

    def wait_for_point(self) -> None:
        def complete_at() -> int:
            return (self.status()["archive"] or {}).get("complete_at_ms") or 0

        before = complete_at()
        wait_until(lambda: complete_at() > before)

    @contextmanager
    def archiving(self) -> Iterator[None]:
        with subprocess.Popen([*self.backup, "--follow", LOCATION, "--every=200ms"], env=self.environment) as archiver:
            try:
                self.wait_for_point()
                yield
            finally:
                archiver.terminate()


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    Bucket.objects, Bucket.parts, Bucket.cold, Bucket.requests, Bucket.is_conditional = {}, {}, set(), [], True
    with serving(Bucket) as url, node_with(1, tmp_path, free_base_port()) as backup:
        yield Site(backup, url, tmp_path)


def chains() -> set[int]:
    return {int(key.removeprefix("prod/")[:8]) for key in Bucket.objects.copy()}


def test_every_upload_names_the_key_and_its_abort_does_not(site: Site) -> None:
    status, printed = site.run("s3://backups/plain", AWS_SSE_KMS_KEY_ID="")
    assert status == 1 and "AWS_SERVER_SIDE_ENCRYPTION" in printed, printed
    assert site.run("s3://backups/complete")[0] == 0
    assert site.run("s3://backups/refused")[0] == 1
    assert Bucket.requests[-1] == "DELETE"


def test_the_archiver_reads_renewed_keys_and_continues_its_chain(site: Site) -> None:
    with site.archiving():
        site.renew("second")
        del Bucket.requests[:]
        wait_until(lambda: "GET" in Bucket.requests)
    with site.archiving():
        assert chains() == {1}
        assert site.status()["healthy"]


def test_a_store_without_conditions_gets_a_new_chain_and_a_cold_one_is_a_hint(site: Site) -> None:
    Bucket.is_conditional = False
    for _ in range(2):
        with site.archiving():
            pass
    assert chains() == {1, 3}
    Bucket.cold = {key for key in Bucket.objects if key.startswith("prod/00000001") and key.endswith(".part")}
    for option in ["--list", "--verify"]:
        status, printed = site.run(option, LOCATION)
        assert status == 0 and "chain 1 is left out" in printed and "point" in printed, printed
    with site.archiving():
        wait_until(lambda: "archive-aged-out" in json.dumps(site.status()["hints"]))
        assert site.status()["healthy"]


def test_roles_come_from_the_agent_of_a_container_or_from_sts(site: Site, tmp_path: Path) -> None:
    site.keys.unlink()
    Bucket.tokens = {"role"}
    (tmp_path / "token").write_text("pod")
    with serving(Roles) as url:
        container = "AWS_CONTAINER_CREDENTIALS_FULL_URI"
        pod = {"AWS_WEB_IDENTITY_TOKEN_FILE": str(tmp_path / "token"), "AWS_ROLE_ARN": "arn"}
        for variables, expected in [
            ({container: f"{url}/open"}, 0),
            ({container: f"{url}/guarded"}, 1),
            ({container: f"{url}/guarded", "AWS_CONTAINER_AUTHORIZATION_TOKEN": "agent"}, 0),
            (pod | {"AWS_ENDPOINT_URL_STS": url}, 0),
        ]:
            status, printed = site.run("s3://backups/complete", **variables)
            assert status == expected, printed
