"""Stands in for the kubelets, the volume provisioner and the DNS server of six machines in three zones.

While the file `down-ZONE` exists, that zone's machines have no power. While `stale` exists, running pods keep their
ConfigMaps, as they do for a minute or so on a real kubelet.
"""

import itertools
import socket
import struct
import subprocess
import sys
import threading
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

import containers
from control_plane import CORE, GATEWAY, NAMESPACE, ZONE_LABEL, Api, ApiError, Resource
from programs import run

ZONES = {f"machine-{number}": "abc"[number % 3] for number in range(6)}
RESTART_DELAY_SECONDS = 2


class Pod:
    """Each gets an address that no pod had before."""

    numbers = itertools.count(2)

    def __init__(self, api: Api, directory: Path) -> None:
        number = next(self.numbers)
        self.api, self.directory = api, directory
        self.network, self.address = f"pod{number}", f"10.77.{number // 250}.{number % 250 + 1}"
        self.process: subprocess.Popen[bytes] | None = None
        self.step, self.phase, self.is_ready, self.failures = 0, "Pending", False, 0
        self.next_start = self.next_probe = 0.0
        self.deleted_at: float | None = None
        self.is_terminated = False
        self.reported: tuple[str, bool] | None = None
        self.conditions: dict[str, Resource] = {}
        name = self.network
        link = f"netns add {name}\nlink add {name} type veth peer eth0 netns {name}\nlink set {name} master pods up\n"
        run("ip", "-batch", "-", stdin=link)
        inside = f"address add {self.address}/16 dev eth0\nlink set eth0 up\nlink set lo up\n"
        run("ip", "-netns", name, "-batch", "-", stdin=inside)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
        self.process, self.is_ready = None, False

    def advance(self, pod: Resource) -> None:
        """Runs the init containers in turn, and then the pod's only container."""
        steps = [*pod["spec"].get("initContainers", []), *pod["spec"]["containers"]]
        if self.phase in ("Succeeded", "Failed") or time.monotonic() < self.next_start:
            return
        if not self.process:
            self.process = containers.start(self.api, self.directory, pod, steps[self.step], self.network)
            self.phase = "Running"
        code = self.process.poll()
        if code is None:
            self.probe(steps[self.step])
            return
        self.process, self.is_ready = None, False
        if pod["spec"]["restartPolicy"] == "Always":
            print(f"{pod['metadata']['name']} exited with {code}", flush=True)
            self.next_start = time.monotonic() + RESTART_DELAY_SECONDS
        elif code == 0 and self.step + 1 < len(steps):
            self.step += 1
        else:
            self.phase = "Failed" if code else "Succeeded"

    def probe(self, container: Resource) -> None:
        probe = container.get("readinessProbe")
        if not probe or time.monotonic() < self.next_probe:
            return
        self.next_probe = time.monotonic() + probe["periodSeconds"]
        port = next(port["containerPort"] for port in container["ports"] if port["name"] == probe["httpGet"]["port"])
        url = f"http://{self.address}:{port}{probe['httpGet']['path']}"
        try:
            urllib.request.urlopen(url, timeout=probe["timeoutSeconds"]).close()
            self.is_ready, self.failures = True, 0
        except OSError:
            self.failures += 1
            self.is_ready &= self.failures < probe["failureThreshold"]

    def stop(self, pod: Resource) -> None:
        self.deleted_at = self.deleted_at or time.monotonic()
        elapsed, metadata = time.monotonic() - self.deleted_at, pod["metadata"]
        pause = pod["spec"]["containers"][0].get("lifecycle", {}).get("preStop", {}).get("sleep", {}).get("seconds", 0)
        if not self.process or self.process.poll() is not None or elapsed > metadata["deletionGracePeriodSeconds"]:
            self.kill()
            if self.phase != "Succeeded":
                self.phase = "Failed"
            self.report(pod)
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
            self.api.call("DELETE", f"{CORE}/pods/{metadata['name']}", options)
        elif elapsed >= pause and not self.is_terminated:
            self.is_terminated = True
            self.process.terminate()

    def report(self, pod: Resource) -> None:
        if self.reported != (self.phase, self.is_ready):
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            for kind, holds in (("Initialized", "True"), ("Ready", str(self.is_ready))):
                if self.conditions.get(kind, {}).get("status") != holds:
                    self.conditions[kind] = {"type": kind, "status": holds, "lastTransitionTime": now}
            addresses = {"podIP": self.address, "podIPs": [{"ip": self.address}]}
            status = {"phase": self.phase, "conditions": list(self.conditions.values()), **addresses}
            patch = {"metadata": {"uid": pod["metadata"]["uid"]}, "status": status}
            self.api.call("PATCH", f"{CORE}/pods/{pod['metadata']['name']}/status", patch)
            self.reported = (self.phase, self.is_ready)


class Dns:
    """A Service's name has the addresses of its endpoints, because nothing routes its virtual address."""

    def __init__(self) -> None:
        self.records: dict[str, list[str]] = {}
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((GATEWAY, 53))
        threading.Thread(target=self.serve, daemon=True).start()

    def update(self, api: Api) -> None:
        records: dict[str, list[str]] = {}
        for group in api.list(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices"):
            service = f"{group['metadata']['labels']['kubernetes.io/service-name']}.{NAMESPACE}.svc.cluster.local"
            for endpoint in group["endpoints"] or []:
                names = [service, f"{endpoint['hostname']}.{service}"] if "hostname" in endpoint else [service]
                for name in names if endpoint["conditions"]["ready"] else []:
                    records.setdefault(name, []).extend(endpoint["addresses"])
        self.records = records

    def serve(self) -> None:
        while True:
            query, client = self.socket.recvfrom(512)
            labels, at = [], 12
            while length := query[at]:
                labels.append(query[at + 1 : at + 1 + length].decode())
                at += 1 + length
            known = self.records.get(".".join(labels), [])
            addresses = known if query[at + 1 : at + 3] == b"\0\1" else []
            # An authoritative response, or NXDOMAIN. Each A record points at the name in the question.
            header = query[:2] + struct.pack("!5H", 0x8580 if known else 0x8583, 1, len(addresses), 0, 0)
            record = struct.pack("!3HIH", 0xC00C, 1, 1, 0, 4)
            answers = b"".join(record + socket.inet_aton(address) for address in addresses)
            self.socket.sendto(header + query[12 : at + 5] + answers, client)


def provision(api: Api, claim: Resource) -> None:
    """As in a cloud: a volume appears once a pod that uses it is being scheduled, and stays in that zone, if any."""
    metadata = claim["metadata"]
    machine = metadata.get("annotations", {}).get("volume.kubernetes.io/selected-node")
    if machine and "volumeName" not in claim["spec"]:
        labels = api.call("GET", f"/api/v1/nodes/{machine}")["metadata"]["labels"]
        key = ZONE_LABEL if ZONE_LABEL in labels else "kubernetes.io/hostname"
        zone = {"key": key, "operator": "In", "values": [labels[key]]}
        spec = {
            "accessModes": claim["spec"]["accessModes"],
            "capacity": claim["spec"]["resources"]["requests"],
            "claimRef": {"namespace": NAMESPACE, "name": metadata["name"], "uid": metadata["uid"]},
            "local": {"path": f"/volumes/{metadata['uid']}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}},
            "storageClassName": "zonal",
        }
        api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": metadata["uid"]}, "spec": spec})


def register(api: Api) -> None:
    metadata = {"name": "zonal", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    storage = {"metadata": metadata, "provisioner": "example.com/zonal", "volumeBindingMode": "WaitForFirstConsumer"}
    api.call("POST", "/apis/storage.k8s.io/v1/storageclasses", storage)
    for name, zone in ZONES.items():
        labels = {"kubernetes.io/hostname": name, ZONE_LABEL: zone}
        status = {"capacity": {"cpu": "16", "memory": "64Gi", "pods": "50"}}
        api.call("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})


def main(directory: Path) -> None:
    api, dns = Api(directory), Dns()
    register(api)
    running: dict[str, Pod] = {}
    while True:
        for claim in api.list(f"{CORE}/persistentvolumeclaims"):
            with suppress(ApiError):
                provision(api, claim)
        pods = {pod["metadata"]["uid"]: pod for pod in api.list(f"{CORE}/pods") if "nodeName" in pod["spec"]}
        for uid in running.keys() - pods.keys():
            gone = running.pop(uid)
            gone.kill()
            run("ip", "netns", "delete", gone.network)
        config_maps = {found["metadata"]["name"]: found for found in api.list(f"{CORE}/configmaps")}
        for uid, pod in pods.items():
            if not (directory / "stale").exists():
                containers.update_volumes(directory, pod, config_maps)
            state = running[uid] = running.get(uid) or Pod(api, directory)
            try:
                if "deletionTimestamp" in pod["metadata"]:
                    state.stop(pod)
                    continue
                if (directory / f"down-{ZONES[pod['spec']['nodeName']]}").exists():
                    state.kill()
                else:
                    state.advance(pod)
                state.report(pod)
            except ApiError as error:
                print(f"{pod['metadata']['name']}: {error}", flush=True)
        dns.update(api)
        time.sleep(0.4)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
