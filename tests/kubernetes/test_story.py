"""The life of a release on a real Kubernetes. story.py runs it. The tests that take `load` build on each other."""

import re
import shutil
import ssl
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError

import images
import pytest
import redis
from api import CORE, NAMESPACE
from bucket import ENDPOINT, Bucket, credentials
from cluster import Cluster
from load import Load
from programs import CHART, ROOT, binary, issue_certificate, run, wait_until
from release import WAIT, Release

BRIEFLY = ["--wait", "--timeout=10s"]
SINGLE = "nodes=1,replication=1,preStopSeconds=0"
EARLIER_COMMIT, EARLIER_VERSION = "6157036", "0.7.0"
WRONG_IMAGE = '{"spec": {"containers": [{"name": "rivermark", "image": "rivermark:absent"}]}}'
BUCKET_VALUES = {
    "jobs": {
        "extraEnv": [
            {"name": "AWS_ENDPOINT_URL", "value": ENDPOINT},
            {"name": "AWS_REGION", "value": "us-east-1"},
            {"name": "AWS_SHARED_CREDENTIALS_FILE", "value": "/bucket/credentials"},
        ],
        "extraVolumes": [{"name": "bucket", "secret": {"secretName": "bucket"}}],
        "extraVolumeMounts": [{"name": "bucket", "mountPath": "/bucket"}],
    }
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    directory = tmp_path_factory.mktemp("kubernetes", numbered=False)
    print(f"\nthe logs are in {directory}")
    cluster = Cluster(directory)
    images.import_rivermark(binary(), "test")
    return cluster


@pytest.fixture(scope="module")
def bucket(cluster: Cluster) -> Bucket:
    set_secret("bucket", {"credentials": credentials("first-key")})
    return Bucket(cluster, "first-key")


@pytest.fixture(scope="module")
def bucket_flags(cluster: Cluster, bucket: Bucket) -> list[str]:
    return [*WAIT, f"--values={cluster.write('bucket.json', BUCKET_VALUES)}"]


@pytest.fixture(scope="module")
def certificates(cluster: Cluster) -> Path:
    directory = cluster.directory / "certificates"
    directory.mkdir()
    renew_certificate(directory)
    return directory


@pytest.fixture(scope="module")
def earlier_chart(cluster: Cluster) -> Path:
    """That of the previous release, whose image it imports."""
    images.import_rivermark(images.released_binary(EARLIER_COMMIT, cluster.directory), EARLIER_VERSION)
    run("git", "-C", ROOT, "archive", f"--output={cluster.directory}/chart.tar", EARLIER_COMMIT, "deploy/helm")
    run("tar", "-C", cluster.directory, "-xf", cluster.directory / "chart.tar")
    return cluster.directory / "deploy/helm"


@pytest.fixture(scope="module")
def release(cluster: Cluster, certificates: Path, earlier_chart: Path) -> Release:
    """It starts with the chart and the image of the previous release."""
    release = Release(cluster, "rivermark")
    # Routers without certificates can join, and the load needs none.
    tls = "tls.enabled=true,tls.existingSecret=certificate,tls.allowPlaintext=true,tls.cluster=false"
    release.install(tls, f"shards=1,image.tag={EARLIER_VERSION}", chart=earlier_chart)
    release.settle(3)
    return release


@pytest.fixture(scope="module")
def running_load(release: Release) -> Load:
    load = Load(release)
    wait_until("all writers work", lambda: all(load.written.values()))
    return load


@pytest.fixture
def load(running_load: Load) -> Iterator[Load]:
    yield running_load
    running_load.check()


def set_secret(name: str, values: dict[str, str]) -> None:
    literals = [f"--from-literal={key}={value}" for key, value in values.items()]
    manifest = run("kubectl", "create", "secret", "generic", name, *literals, "--dry-run=client", "--output=json")
    run("kubectl", "apply", "--filename=-", stdin=manifest)


def renew_certificate(directory: Path) -> None:
    domains = [f"{name}-nodes.{NAMESPACE}.svc.cluster.local" for name in ("rivermark", "rivermark-tls")]
    issue_certificate(directory, [*domains, *(f"*.{domain}" for domain in domains)])
    set_secret("certificate", {name: (directory / name).read_text() for name in ("ca.crt", "tls.crt", "tls.key")})


def start_application(load: Load) -> None:
    """Applies the example of a router as a sidecar, and runs a worker in the network of each pod."""
    manifest = (CHART / "examples/router-sidecar.yaml").read_text()
    manifest = manifest.replace("registry.example.com/worker", images.PAUSE)
    manifest = manifest.replace("registry.example.com/rivermark", "rivermark:test")
    run("kubectl", "apply", "--filename=-", stdin=manifest)
    run("kubectl", "rollout", "status", "deployment/worker", "--timeout=120s")
    wait_until("the status has both routers", lambda: len(load.release.status()["routers"]) == 2)
    start_workers(load)


def start_workers(load: Load) -> None:
    routers = run("pgrep", "--full", "^/rivermark server --role router").split()
    assert len(routers) == 2
    for process in routers:
        load.start_worker("127.0.0.1", ["nsenter", f"--net=/proc/{process}/ns/net"])


def serves(release: Release) -> bool:
    try:
        return release.client().ping()
    except redis.RedisError:
        return False


def accepts(release: Release, password: str) -> set[bool]:
    def works(address: str) -> bool:
        try:
            return release.client(address, password).ping()
        except redis.AuthenticationError:
            return False

    return {works(address) for address in release.endpoints().values()}


def test_an_upgrade_from_the_previous_release(release: Release, load: Load) -> None:
    # RQ's workers keep their connections only through routers, so they need those from the start.
    start_application(load)
    password, uids = release.secret("password"), release.uids()
    notes = release.upgrade("image.tag=test", flags=[*WAIT, f"--values={CHART}/examples/job-queues.yaml"])
    release.settle(3)
    assert "cluster finish-upgrade" in notes
    assert not set(uids.values()) & set(release.uids().values())
    assert release.secret("password") == password
    # Unlike the nodes, the command line has only the names of the pods.
    wait_until("the upgrade is finished", lambda: release.execute("cluster", "finish-upgrade") is not None, 60)
    assert "finish-upgrade" not in release.upgrade()
    assert "stream-0" in release.execute("streams")
    with pytest.raises(redis.AuthenticationError):
        redis.Redis(release.host, protocol=2, socket_timeout=60).xlen("stream-0")
    run("helm", "test", release.name)


def test_the_claim_template_changes_without_a_restart(release: Release, load: Load) -> None:
    """Before any `kubectl rollout restart`, whose annotation a new StatefulSet would not have."""
    uids = release.uids()
    run("kubectl", "delete", "statefulset", release.name, "--cascade=orphan")
    release.upgrade("persistence.size=30Gi")
    release.settle(3)
    assert release.uids() == uids


def test_a_rollout_does_not_wait_for_cached_names(cluster: Cluster, release: Release, load: Load) -> None:
    seconds = {}
    for time_to_live in (5, 30):
        cluster.cache_names_for(time_to_live)
        seconds[time_to_live] = release.restart()
        release.settle(3)
    print(f"\nseconds of a rollout, by the time to live: {seconds}")
    assert seconds[30] <= seconds[5] + 15
    # A router that waited for the names would lose all nodes once its last relay restarts.
    logs = run("kubectl", "logs", "--selector=app=worker", "--container=router", "--tail=-1")
    assert "the peer's name is outdated" in logs


def test_deleted_pods_return(release: Release, load: Load) -> None:
    def evict(pod: str) -> object:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        return release.api.call("POST", f"{CORE}/pods/{pod}/eviction", eviction)

    wait_until("the first eviction is allowed", lambda: evict("rivermark-2"))
    with pytest.raises(HTTPError, match="Too Many Requests"):
        evict("rivermark-3")
    release.settle(3)
    run("kubectl", "delete", "pod", "rivermark-1", "--grace-period=1")
    release.settle(3)


def test_wrong_settings_stop_no_pod(release: Release, load: Load) -> None:
    uids = release.uids()
    with pytest.raises(AssertionError, match="pre-upgrade hooks failed") as refusal:
        release.upgrade("config.maxclient=5")
    assert "maxclients" in str(refusal.value) + run("kubectl", "logs", "job/rivermark-check")
    assert "maxclient" not in run("kubectl", "get", "configmap", release.name, "--output=json")
    with pytest.raises(AssertionError, match="an upgrade cannot change"):
        release.upgrade("persistence.size=1Ti")
    assert release.uids() == uids


def test_a_rollback_repairs_a_forced_upgrade(release: Release, load: Load) -> None:
    uids = release.uids()
    release.upgrade()
    revision = int(re.findall(r"REVISION: (\d+)", run("helm", "status", release.name))[0])
    release.upgrade(f"config.maxclient=5,rollout.forceRevision={revision + 1}", flags=[])
    wait_until("node 3 fails", lambda: "maxclient" in run("kubectl", "logs", "rivermark-3").splitlines()[-1])
    assert set(release.endpoints()) == {1, 2}
    run("helm", "rollback", release.name, *WAIT)
    release.settle(3)
    assert [release.uids()[node] for node in (1, 2)] == [uids[1], uids[2]]


def test_no_second_pod_is_stopped_while_one_is_down(release: Release, load: Load) -> None:
    run("kubectl", "cordon", "machine")
    try:
        run("kubectl", "delete", "pod", "rivermark-1")
        uids = release.uids()
        with pytest.raises(AssertionError, match="would restart rivermark-3 while rivermark-1 is not ready"):
            release.upgrade("config.maxclients=1234")
        # It restarts nothing.
        release.upgrade("volumePod.node=1", flags=[])
        # It makes pod 1 fail for as long as it has this template.
        run("kubectl", "patch", "pod", "rivermark-1", "--patch", WRONG_IMAGE)
    finally:
        run("kubectl", "uncordon", "machine")
    run("kubectl", "rollout", "status", "deployment/rivermark-volume", "--timeout=120s")
    rescue = ["/rivermark", "backup", "--folder", "/data/node", "--partial", "/tmp/rescued.backup"]
    assert "streams" in run("kubectl", "exec", "deployment/rivermark-volume", "--", *rescue)
    assert 1 not in release.endpoints()

    release.upgrade("config.maxclients=1234,rollout.strategy=OnDelete,volumePod.node=0", flags=[])
    assert [release.uids()[node] for node in (2, 3)] == [uids[2], uids[3]]
    with pytest.raises(AssertionError, match="would restart rivermark-3"):
        release.upgrade("rollout.strategy=RollingUpdate")
    run("kubectl", "delete", "pod", "rivermark-1")
    release.settle(3)
    release.upgrade("rollout.strategy=RollingUpdate")
    release.settle(3)
    for address in release.endpoints().values():
        assert release.client(address).config_get("maxclients") == {"maxclients": "1234"}


def test_scaling_restarts_no_pod(release: Release, load: Load) -> None:
    uids = release.uids()
    release.upgrade("nodes=5")
    release.settle(5)
    release.upgrade("nodes=4")
    release.settle(4)
    # A rollback removes nodes too.
    revisions = re.findall(r"^(\d+)\s", run("helm", "history", release.name), re.MULTILINE)
    run("helm", "rollback", release.name, revisions[-3], *WAIT)
    release.settle(3)
    assert release.uids() == uids


def test_a_lost_volume_is_filled_again(release: Release, load: Load) -> None:
    claim = f"{CORE}/persistentvolumeclaims/data-rivermark-1"
    before = release.api.call("GET", claim)["metadata"]["uid"]
    run("kubectl", "delete", "pvc", "data-rivermark-1", "--wait=false")
    run("kubectl", "delete", "pod", "rivermark-1")
    release.settle(3)
    assert release.api.call("GET", claim)["metadata"]["uid"] != before
    run("helm", "test", release.name)


def test_an_archiver_without_points_fails_the_test(release: Release, load: Load, bucket_flags: list[str]) -> None:
    release.upgrade("archive.location=s3://absent/archive,archive.every=1s", flags=bucket_flags[2:])
    with pytest.raises(AssertionError, match="no archiver is storing points"):
        run("helm", "test", release.name, "--logs")
    release.upgrade("archive.location=s3://backups/archive,backup.enabled=true,backup.location=s3://backups/nightly")
    run("helm", "test", release.name, "--logs")


def test_the_password_is_changed(release: Release, load: Load) -> None:
    old, uids = release.secret("password"), release.uids()
    release.upgrade("auth.secondPassword=the-new-password")
    wait_until("the status says so", lambda: "a second password is in force" in release.execute("cluster", "status"))
    assert accepts(release, old) == accepts(release, "the-new-password") == {True}
    load.stop_workers()
    load.password = "the-new-password"
    start_workers(load)
    release.upgrade("auth.password=the-new-password,auth.secondPassword=")
    wait_until("the old one is refused", lambda: accepts(release, old) == {False})
    assert "stream-0" in release.execute("streams")
    assert release.uids() == uids


def test_the_certificate_is_renewed(release: Release, load: Load, certificates: Path) -> None:
    renew_certificate(certificates)
    renewed = ssl.PEM_cert_to_DER_cert((certificates / "tls.crt").read_text())

    def served(address: str) -> bytes:
        return ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate((address, 6380), timeout=10))

    wait_until("all nodes have it", lambda: {served(address) for address in release.endpoints().values()} == {renewed})


def test_the_cluster_secret_and_the_key_of_the_bucket_are_changed(release: Release, load: Load, bucket: Bucket) -> None:
    old, new = release.secret("cluster-secret"), "a-new-secret-for-the-cluster"
    for secret in (f"{old} {new}", new):
        release.api.call("PATCH", f"{CORE}/secrets/{release.name}", {"stringData": {"cluster-secret": secret}})
        release.restart()
        if secret != new:
            # Routers read it only when they start, like nodes.
            load.stop_workers()
            run("kubectl", "delete", "deployment/worker", "--cascade=foreground")
            start_application(load)
    release.settle(3)
    bucket.replace_key("second-key")
    set_secret("bucket", {"credentials": credentials("second-key")})
    changed = time.time()
    wait_until("there is a new point", lambda: release.status()["archive"]["complete_at_ms"] > changed * 1000, 180)
    assert release.back_up("nightly").startswith("Succeeded")
    assert "<Key>nightly/rivermark-" in bucket.request("GET", "?prefix=nightly/")
    run("helm", "test", release.name, "--logs")


def test_a_new_installation_continues_with_the_volumes(release: Release, running_load: Load) -> None:
    running_load.stop()
    stopped = time.time()
    wait_until("there is a last point", lambda: release.status()["archive"]["complete_at_ms"] > stopped * 1000)
    run("kubectl", "delete", "deployment/worker")
    run("helm", "uninstall", release.name)
    wait_until("the pods are gone", lambda: not release.pods())
    # The values for Argo CD, and for Kubernetes before 1.35.
    release.install("persistence.size=30Gi,scaling.hook=false,placement.nodeZones={a,b,c}")
    release.settle(3)
    wait_until("the Service has its new address", lambda: serves(release))
    running_load.check_streams(release, running_load.written)
    wait_until("the zones are known", lambda: [node["zone"] for node in release.status()["nodes"]] == ["a", "b", "c"])
    release.remove()


def test_the_archive_is_restored_with_tls(
    cluster: Cluster, running_load: Load, bucket_flags: list[str], certificates: Path
) -> None:
    restored = Release(cluster, "rivermark-tls")
    # More nodes than replicas, so that one has to join while Helm waits.
    restored.install(
        "nodes=4,shards=3,tls.enabled=true,tls.existingSecret=certificate,tls.allowPlaintext=true",
        "restore.files={s3://backups/archive},restore.extraArgs={--archive}",
        flags=bucket_flags,
    )
    restored.settle(4)
    assert len(restored.shards()) == 3
    running_load.check_streams(restored, running_load.written)
    tls = {"port": 6380, "ssl": True, "ssl_ca_certs": str(certificates / "ca.crt"), "ssl_check_hostname": False}
    assert restored.client(**tls).xlen("stream-0") == running_load.written["stream-0"]
    with pytest.raises(AssertionError, match="cannot change cluster-tls"):
        restored.upgrade("tls.cluster=false")
    # With TLS too, the others find a new pod before its name leads to it.
    run("kubectl", "delete", "pod", "rivermark-tls-2")
    restored.settle(4)
    assert "using the address from which it calls" in run("kubectl", "logs", "rivermark-tls-1")
    restored.remove()


def test_a_default_cluster_of_the_previous_release_keeps_its_shards(cluster: Cluster, earlier_chart: Path) -> None:
    release = Release(cluster, "rivermark-kept")
    release.install(f"image.tag={EARLIER_VERSION}", chart=earlier_chart)
    release.settle(3)
    assert len(release.shards()) == 3
    wait_until("the Service leads to the pods", lambda: serves(release))
    load, uids = Load(release, has_jobs=False), release.uids()
    wait_until("all writers work", lambda: all(load.written.values()))

    release.upgrade_to_defaults()
    release.settle(3)
    assert not set(uids.values()) & set(release.uids().values())
    wait_until("the upgrade is finished", lambda: release.execute("cluster", "finish-upgrade") is not None, 60)
    # The new pods have had the new goal file from their start, and read it every second.
    time.sleep(5)
    release.settle(3)
    assert len(release.shards()) == 3
    load.check()

    # The hook runs for more nodes than shards, where `cluster scale` alone would add one.
    release.upgrade("nodes=5")
    release.settle(5)
    release.upgrade("nodes=4")
    release.settle(4)
    assert release.jobs("scale")
    assert len(release.shards()) == 3
    load.stop()
    release.remove()


def test_a_default_cluster_has_one_shard_until_shards_is_set(cluster: Cluster) -> None:
    release = Release(cluster, "rivermark-new")
    release.install()
    release.settle(3)
    assert len(release.shards()) == 1
    uids = release.uids()
    release.upgrade("shards=3")
    wait_until("there are three shards", lambda: len(release.shards()) == 3)
    release.settle(3)
    assert release.uids() == uids
    release.remove()


@pytest.mark.parametrize(
    ("name", "mistake"),
    [("pending", "placement.machines=required"), ("crashing", "config.no-such-setting=1")],
    ids=["pending", "crashing"],
)
def test_an_upgrade_repairs_an_installation(cluster: Cluster, name: str, mistake: str) -> None:
    release = Release(cluster, f"rivermark-{name}")
    with pytest.raises(AssertionError, match="INSTALLATION FAILED"):
        release.install("shards=3", mistake, flags=BRIEFLY)
    release.upgrade("placement.machines=preferred,config.no-such-setting=null")
    release.settle(3)
    assert not release.jobs("scale")
    release.remove()


def test_one_node_grows_to_three_copies_and_back(cluster: Cluster) -> None:
    release = Release(cluster, "rivermark-single")
    container = f"image={images.PAUSE},name=extra,securityContext.allowPrivilegeEscalation=false"
    container += ",securityContext.capabilities.drop={ALL}"
    release.install(SINGLE, *(f"extraContainers[0].{field}" for field in container.split(",")))
    uids = release.uids()
    assert len(release.pods()[1]["status"]["containerStatuses"]) == 2
    wait_until("the Service leads to the pod", lambda: serves(release))
    release.client().xadd("orders", {"item": "book"})
    release.upgrade("nodes=3,replication=3,shards=2")
    release.settle(3)
    assert [len(shard["replicas"]) for shard in release.shards()] == [3, 3]
    with pytest.raises(AssertionError, match="pre-upgrade hooks failed"):
        release.upgrade("nodes=1,replication=1")
    assert "with a replication of 1" in run("kubectl", "logs", f"job/{release.name}-scale", "--all-containers")
    assert len(release.endpoints()) == 3
    release.upgrade("nodes=1,replication=1,scaling.force=true")
    release.settle(1)
    assert release.uids() == uids
    assert release.client().xlen("orders") == 1
    release.remove()


def test_a_restore_happens_once(cluster: Cluster) -> None:
    single = f"{SINGLE},backup.enabled=true,backup.schedule=@yearly"
    source = Release(cluster, "rivermark-source")
    source.install(single)
    wait_until("the Service leads to the pod", lambda: serves(source))
    source.client().xadd("orders", {"item": "book"})
    assert source.back_up("first").startswith("Succeeded")
    (backup,) = cluster.directory.glob("volumes/*/rivermark-*.backup")
    # So old that the next backup deletes it.
    old = backup.with_name("rivermark-2001-01-01T000000Z.backup")
    shutil.copy2(backup, old)
    shutil.chown(old, backup.stat().st_uid)
    values = f"{single},backup.persistence.existingClaim={source.name}-backups,restore.extraArgs={{--skip-existing}}"

    release = Release(cluster, "rivermark-once")
    release.install(values, f"restore.files={{{old.name}}}")
    wait_until("the Service leads to the pod", lambda: serves(release))
    assert release.client().delete("orders") == 1
    jobs = release.jobs("restore")
    release.upgrade()
    release.upgrade("restore.files=null")
    run("helm", "rollback", release.name, "1", *WAIT)
    assert release.jobs("restore") == jobs
    assert not release.client().exists("orders")

    late = Release(cluster, "rivermark-late")
    with pytest.raises(AssertionError, match="INSTALLATION FAILED"):
        late.install(values, f"restore.files={{{old.name}}},config.no-such-setting=1", flags=BRIEFLY)
    late.upgrade("config.no-such-setting=null", flags=[*WAIT, "--no-hooks"])
    assert re.match(r"Failed: .*finishes-the-restore", late.back_up("too-early"), re.DOTALL)
    assert old.exists()
    late.upgrade()
    assert late.client().xlen("orders") == 1
    assert late.back_up("after-the-restore").startswith("Succeeded")
    assert not old.exists()
