"""An S3 server that pods can reach."""

import urllib.request

from cluster import Cluster
from isolation import MACHINE
from programs import WEED, wait_until

ENDPOINT = f"http://{MACHINE}:8333"


class Bucket:
    """The bucket `backups`. It has one access key at a time, whose secret is its name."""

    def __init__(self, cluster: Cluster, key: str) -> None:
        self.cluster = cluster
        (cluster.directory / "s3").mkdir()
        self.start(key)
        wait_until("the bucket exists", lambda: self.request("PUT", "") is not None)

    def start(self, key: str) -> None:
        # The test itself sends no signatures.
        anonymous = {"name": "anonymous", "actions": ["Admin"]}
        user = {"name": "user", "credentials": [{"accessKey": key, "secretKey": key}], "actions": ["Admin"]}
        self.cluster.write("s3.json", {"identities": [anonymous, user]})
        flags = f"""-logtostderr server -ip={MACHINE} -dir=s3 -master.telemetry=false -master.peers=none -s3
            -s3.config=s3.json -s3.port.iceberg=0 -s3.localSocket=/run/s3 -filer.localSocket=/run/filer
            -volume.max=100 -master.volumeSizeLimitMB=256 -volume.minFreeSpace=0 -volume.preStopSeconds=0"""
        self.server = self.cluster.spawn(WEED, *flags.split())

    def replace_key(self, key: str) -> None:
        """The server reads its keys only when it starts."""
        # While it stops in order, it answers that existing files are missing, which the status reports as a loss.
        self.server.kill()
        self.server.wait(60)
        self.start(key)
        wait_until("the bucket is back", lambda: self.request("GET", "") is not None)

    def request(self, method: str, path: str) -> str:
        request = urllib.request.Request(f"{ENDPOINT}/backups{path}", method=method)
        with urllib.request.urlopen(request, timeout=30) as response:
            return response.read().decode()


def credentials(key: str) -> str:
    """The contents of AWS_SHARED_CREDENTIALS_FILE."""
    return f"[default]\naws_access_key_id = {key}\naws_secret_access_key = {key}\n"
