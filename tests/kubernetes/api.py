"""A client for the API server. Starting kubectl for each poll would take the CPU time that the nodes need."""

import json
import ssl
import urllib.request
from pathlib import Path

from isolation import MACHINE
from programs import Resource

NAMESPACE = "streams"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
BATCH = f"/apis/batch/v1/namespaces/{NAMESPACE}"
SERVER = f"https://{MACHINE}:6443"


class Api:
    def __init__(self, directory: Path) -> None:
        self.token = (directory / "tokens").read_text().split(",")[0]
        self.context = ssl.create_default_context(cafile=directory / "apiserver.crt")

    def call(self, method: str, path: str, body: Resource | None = None) -> Resource:
        """A refusal is an OSError."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        request = urllib.request.Request(SERVER + path, body and json.dumps(body).encode(), headers, method=method)
        with urllib.request.urlopen(request, context=self.context, timeout=60) as response:
            return json.load(response)

    def list(self, path: str) -> list[Resource]:
        return self.call("GET", path)["items"]
