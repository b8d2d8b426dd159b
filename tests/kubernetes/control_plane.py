"""A real etcd, API server, controller manager and scheduler, and a client for them."""

import json
import os
import secrets
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

from programs import run

Resource = dict[str, Any]
GATEWAY = "10.77.0.1"
NAMESPACE = "streams"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
BATCH = f"/apis/batch/v1/namespaces/{NAMESPACE}"
ZONE_LABEL = "topology.kubernetes.io/zone"


class ApiError(Exception):
    def __init__(self, status: int, body: str) -> None:
        super().__init__(f"{status}: {body}")
        self.status = status


class Api:
    def __init__(self, directory: Path) -> None:
        self.token = (directory / "tokens").read_text().split(",")[0]
        self.context = ssl.create_default_context(cafile=directory / "apiserver.crt")

    def call(self, method: str, path: str, body: Resource | None = None) -> Resource:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        with closing(HTTPSConnection("localhost", 6443, timeout=30, context=self.context)) as connection:
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        if response.status >= 400:
            raise ApiError(response.status, text)
        return json.loads(text)

    def list(self, path: str) -> list[Resource]:
        return self.call("GET", path)["items"]


def wait_until(what: str, holds: Callable[[], object], seconds: float = 90) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with suppress(OSError, ApiError):
            if holds():
                return
        time.sleep(0.3)
    raise TimeoutError(f"waited {seconds} s until {what}")


def start(directory: Path) -> Api:
    """The processes end with the process namespace."""
    is_isolated = os.getpid() == 1 and [name for _, name in socket.if_nameindex()] == ["lo"]
    assert is_isolated, "this changes the network and the mounts, so run it through story.py"
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    bridge = f"link add pods type bridge\naddress add {GATEWAY}/16 dev pods\nlink set pods up\n"
    run("ip", "-batch", "-", stdin=f"link set lo up\n{bridge}")

    def spawn(name: str, *command: str) -> None:
        with (directory / f"{name}.log").open("w") as log:
            subprocess.Popen(command, stdout=log, stderr=log, cwd=directory)

    token = secrets.token_hex(16)
    (directory / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    run("openssl", "genrsa", "-out", directory / "signing.key", "2048")
    # Its syncs would compete with those of the nodes.
    spawn("etcd", "etcd", "--data-dir=/run/etcd")
    flags = f"""--etcd-servers=http://127.0.0.1:2379 --advertise-address={GATEWAY} --cert-dir=. --token-auth-file=tokens
        --authorization-mode=RBAC --service-cluster-ip-range=10.78.0.0/24 --service-account-issuer=test
        --service-account-key-file=signing.key --service-account-signing-key-file=signing.key
        --disable-admission-plugins=TaintNodesByCondition --feature-gates=PodTopologyLabelsAdmission=true"""
    spawn("apiserver", "kube-apiserver", *flags.split())
    server = {"server": "https://localhost:6443", "certificate-authority": str(directory / "apiserver.crt")}
    config = {
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
        "current-context": "test",
    }
    (directory / "kubeconfig").write_text(json.dumps(config))
    (directory / "kubeconfig").chmod(0o600)
    os.environ.update(KUBECONFIG=str(directory / "kubeconfig"), KUBECACHEDIR="/run/cache", HELM_CACHE_HOME="/run/cache")
    wait_until("the API server responds", lambda: Api(directory).call("GET", "/api/v1/namespaces/default"))

    api = Api(directory)
    # The API server refuses pods that do not meet the strictest of its security standards.
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    api.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
    shared = ["--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"]
    # The machines send no heartbeats.
    spawn("controllers", "kube-controller-manager", *shared, "--controllers=*,-node-lifecycle-controller")
    spawn("scheduler", "kube-scheduler", *shared)
    spawn("kubelet", sys.executable, str(Path(__file__).with_name("kubelet.py")), str(directory))
    wait_until("the controllers run", lambda: api.call("GET", f"{CORE}/serviceaccounts/default"))
    return api
