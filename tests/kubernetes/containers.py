"""Runs a container as a process: as its user, in its pod's network, on a read-only root with its volumes."""

import base64
import re
import shlex
import subprocess
from pathlib import Path

from control_plane import CORE, GATEWAY, Api, Resource
from programs import ROOT, binary

# As in deploy/Dockerfile.
IMAGE_VARIABLES = {"RIVERMARK_DATA_DIR": "/data", "RIVERMARK_CONFIG": "/etc/rivermark/rivermark.toml"}
# A development build is linked dynamically.
HOST_DIRECTORIES = [name for name in ("/lib", "/lib64", "/usr", "/dev", "/proc", "/sys") if Path(name).exists()]


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\$|\$\((\w+)\)", lambda found: variables.get(found[1], found[0]) if found[1] else "$", text)


def secret(api: Api, name: str) -> dict[str, str]:
    data = api.call("GET", f"{CORE}/secrets/{name}")["data"]
    return {key: base64.b64decode(value).decode() for key, value in data.items()}


def environment(api: Api, pod: Resource, container: Resource) -> dict[str, str]:
    variables: dict[str, str] = {}
    for source in container.get("envFrom", []):
        # The chart refers only to optional ConfigMaps.
        for found in api.list(f"{CORE}/configmaps?fieldSelector=metadata.name={source['configMapRef']['name']}"):
            variables |= found.get("data", {})
    for variable in container.get("env", []):
        match variable.get("valueFrom"):
            case {"secretKeyRef": {"name": name, "key": key}}:
                value = secret(api, name)[key]
            case {"fieldRef": {"fieldPath": "metadata.name"}}:
                value = pod["metadata"]["name"]
            case {"fieldRef": {"fieldPath": label}}:
                value = pod["metadata"]["labels"].get(label.split("'")[1], "")
            case _:
                value = expand(variable.get("value", ""), variables)
        variables[variable["name"]] = value
    return variables


def prepare_volume(api: Api, directory: Path, pod: Resource, volume: Resource) -> Path:
    path = directory / "pods" / pod["metadata"]["uid"] / volume["name"]
    files: dict[str, str] = {}
    match volume:
        case {"persistentVolumeClaim": {"claimName": name}}:
            path = directory / "volumes" / api.call("GET", f"{CORE}/persistentvolumeclaims/{name}")["metadata"]["uid"]
        case {"configMap": {"name": name}}:
            files = api.call("GET", f"{CORE}/configmaps/{name}")["data"]
        case {"secret": source}:
            data = secret(api, source["secretName"])
            files = {item["path"]: data[item["key"]] for item in source.get("items", [])} or data
    path.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (path / name).write_text(text)
        (path / name).chmod(volume.get("secret", {}).get("defaultMode", 0o644))
    for owned in [path, *(path / name for name in files)]:
        subprocess.run(["chgrp", str(pod["spec"]["securityContext"]["fsGroup"]), owned], check=True)
    path.chmod(0o2770)
    return path


def update_volumes(directory: Path, pod: Resource, config_maps: dict[str, Resource]) -> None:
    """A running container sees each file of a ConfigMap change at once."""
    for volume in pod["spec"]["volumes"]:
        path = directory / "pods" / pod["metadata"]["uid"] / volume["name"]
        source = config_maps.get(volume.get("configMap", {}).get("name"), {})
        for name, text in source.get("data", {}).items() if path.exists() else []:
            if not (path / name).exists() or (path / name).read_text() != text:
                (path / ".next").write_text(text)
                (path / ".next").chmod(0o644)
                (path / ".next").replace(path / name)


def start(api: Api, directory: Path, pod: Resource, container: Resource, network: str) -> subprocess.Popen[bytes]:
    root = directory / "pods" / pod["metadata"]["uid"] / "root"
    (root / "etc/rivermark").mkdir(parents=True, exist_ok=True)
    (root / "etc/rivermark/rivermark.toml").write_text((ROOT / "deploy/image.toml").read_text())
    (root / "etc/resolv.conf").write_text(f"nameserver {GATEWAY}\n")
    (root / "rivermark").touch()
    volumes = {volume["name"]: volume for volume in pod["spec"]["volumes"]}
    mounts = [(name, name, "ro") for name in HOST_DIRECTORIES]
    for mount in container.get("volumeMounts", []):
        source = prepare_volume(api, directory, pod, volumes[mount["name"]])
        mounts.append((str(source), mount["mountPath"], "ro" if mount.get("readOnly") else "rw"))
    for _, target, _ in mounts:
        (root / target[1:]).mkdir(parents=True, exist_ok=True)
    mounts = [(str(root), "", "ro"), (str(binary()), "/rivermark", "ro"), *mounts]
    script = [shlex.join(["mount", "--bind", "-o", mode, source, f"{root}{target}"]) for source, target, mode in mounts]
    variables = environment(api, pod, container)
    user = "--userspec={runAsUser}:{runAsGroup}".format(**pod["spec"]["securityContext"])
    arguments = [expand(argument, variables) for argument in container["args"]]
    script.append(shlex.join(["exec", "chroot", user, str(root), "/rivermark", *arguments]))
    command = ["nsenter", f"--net=/run/netns/{network}", "unshare", "--mount", "sh", "-ec", "\n".join(script)]
    variables = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", **IMAGE_VARIABLES, **variables}
    with (directory / f"{pod['metadata']['name']}.log").open("a") as log:
        return subprocess.Popen(command, env=variables, stdout=log, stderr=log)
