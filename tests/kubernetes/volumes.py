"""A storage class. Each claim gets a `local` volume once its pod is scheduled: a directory that belongs to root and has
lost+found, as a new disk does. The kubelet mounts it, and applies fsGroup."""

import shutil
import threading
import time
from contextlib import suppress
from pathlib import Path

from api import Api

VOLUMES = "/api/v1/persistentvolumes"


def start(api: Api, directory: Path) -> None:
    metadata = {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    body = {"metadata": metadata, "provisioner": "example.com/directories", "volumeBindingMode": "WaitForFirstConsumer"}
    api.call("POST", "/apis/storage.k8s.io/v1/storageclasses", body)

    def follow() -> None:
        while True:
            with suppress(OSError):
                provide(api, directory)
            time.sleep(1)

    threading.Thread(target=follow, daemon=True).start()


def provide(api: Api, directory: Path) -> None:
    volumes = {volume["metadata"]["name"]: volume for volume in api.list(VOLUMES)}
    for claim in api.list("/api/v1/persistentvolumeclaims"):
        metadata, name = claim["metadata"], f"pvc-{claim['metadata']['uid']}"
        machine = metadata.get("annotations", {}).get("volume.kubernetes.io/selected-node")
        if not machine or name in volumes or claim["spec"].get("volumeName"):
            continue
        (directory / name / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
        here = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]}]}
        spec = {
            "storageClassName": "standard",
            "accessModes": claim["spec"]["accessModes"],
            "capacity": claim["spec"]["resources"]["requests"],
            "claimRef": {key: metadata[key] for key in ("namespace", "name", "uid")},
            "local": {"path": str(directory / name)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [here]}},
        }
        api.call("POST", VOLUMES, {"metadata": {"name": name}, "spec": spec})
    for name, volume in volumes.items():
        if volume["status"].get("phase") == "Released":
            api.call("DELETE", f"{VOLUMES}/{name}")
            shutil.rmtree(directory / name, ignore_errors=True)
