"""The life of a release on a real control plane. story.py runs it; the tests build on each other."""

import shutil
import time
from pathlib import Path

import control_plane
import pytest
import redis
from control_plane import CORE, NAMESPACE, ZONE_LABEL, Api, ApiError, wait_until
from kubelet import ZONES
from programs import ROOT, issue_certificate, run
from release import WAIT, Load, Release

VALUES = ["shards=6", "backup.enabled=true", "backup.suspend=true"]
BRIEFLY = ["--wait", "--timeout=5s"]
# The commit of the previous release.
EARLIER_RELEASE = "1b19b6f"


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("kubernetes", numbered=False)
    print(f"\nthe logs are in {directory}")
    return directory


@pytest.fixture(scope="module")
def api(directory: Path) -> Api:
    return control_plane.start(directory)


@pytest.fixture(scope="module")
def release(api: Api, directory: Path) -> Release:
    release = Release(api, directory, "rivermark")
    release.install(*VALUES)
    release.settle(3)
    return release


def test_the_defaults_need_no_zones(api: Api, directory: Path) -> None:
    release = Release(api, directory, "rivermark-plain")
    run("kubectl", "label", "nodes", "--all", f"{ZONE_LABEL}-")
    try:
        release.install()
        release.settle(3)
        release.remove()
    finally:
        for machine, zone in ZONES.items():
            run("kubectl", "label", "node", machine, f"{ZONE_LABEL}={zone}")


@pytest.mark.parametrize(
    ("name", "mistake", "repair", "nodes"),
    [
        ("pending", "nodes=4,placement.zones=required,placement.zoneLabel=absent", "placement.zones=preferred", 4),
        ("crashing", "nodes=4,config.no-such-setting=1", "nodes=3,config.no-such-setting=null", 3),
        ("crowded", r"nodeSelector.kubernetes\.io/hostname=machine-0", "nodes=1,replication=1", 1),
    ],
    ids=["pending", "crashing", "crowded"],
)
def test_an_upgrade_repairs_an_installation(
    api: Api, directory: Path, name: str, mistake: str, repair: str, nodes: int
) -> None:
    release = Release(api, directory, f"rivermark-{name}")
    with pytest.raises(AssertionError, match="INSTALLATION FAILED"):
        release.install(mistake, flags=BRIEFLY)
    release.upgrade(repair)
    release.settle(nodes)
    assert not release.jobs("scale")
    release.remove()


def test_one_node_grows_to_three_copies_and_back(api: Api, directory: Path) -> None:
    release = Release(api, directory, "rivermark-single")
    release.install("nodes=1,replication=1")
    uids = release.uids()
    with Load(release):
        release.upgrade("nodes=3,replication=3")
        release.settle(3)
        assert {len(shard["replicas"]) for shard in release.status()["shards"]} == {3}
        assert not release.jobs("scale")
        with pytest.raises(AssertionError, match="pre-upgrade hooks failed"):
            release.upgrade("nodes=1,replication=1")
        assert "with a replication of 1" in next(directory.glob(f"{release.name}-scale-*.log")).read_text()
        release.upgrade("nodes=1,replication=1,scaling.force=true")
        release.settle(1)
    assert release.uids() == uids
    release.remove()


def test_a_release_of_the_earlier_chart_grows_and_rolls_back(api: Api, directory: Path, tmp_path: Path) -> None:
    run("git", "-C", ROOT, "archive", f"--output={tmp_path}/chart.tar", EARLIER_RELEASE, "deploy/helm")
    run("tar", "-C", tmp_path, "-xf", tmp_path / "chart.tar")
    release = Release(api, directory, "rivermark-earlier")
    release.install(chart=tmp_path / "deploy/helm")
    with Load(release):
        release.upgrade("nodes=4")
        release.settle(4)
        run("helm", "rollback", release.name, *WAIT)
        release.settle(3)
    release.remove()


def test_a_restore_happens_once(api: Api, directory: Path) -> None:
    single = "nodes=1,replication=1,backup.enabled=true,backup.schedule=@yearly"
    source = Release(api, directory, "rivermark-source")
    source.install(single)
    source.client(source.endpoints()[1]).xadd("orders", {"item": "book"})
    assert source.back_up("first")
    (backup,) = directory.glob("volumes/*/rivermark-*.backup")
    # So old that the next backup deletes it.
    old = backup.with_name("rivermark-2001-01-01T000000Z.backup")
    shutil.copy2(backup, old)
    shutil.chown(old, backup.stat().st_uid)
    values = f"{single},backup.persistence.existingClaim={source.name}-backups,restore.extraArgs={{--skip-existing}}"

    release = Release(api, directory, "rivermark-once")
    release.install(values, f"restore.files={{{old.name}}}")
    assert release.client(release.endpoints()[1]).delete("orders") == 1
    jobs = release.jobs("restore")
    release.upgrade()
    release.upgrade("restore.files=null")
    run("helm", "rollback", release.name, "1", *WAIT)
    assert release.jobs("restore") == jobs
    assert not release.client(release.endpoints()[1]).exists("orders")

    late = Release(api, directory, "rivermark-late")
    with pytest.raises(AssertionError, match="INSTALLATION FAILED"):
        late.install(values, f"restore.files={{{old.name}}},config.no-such-setting=1", flags=BRIEFLY)
    late.upgrade("config.no-such-setting=null", flags=[*WAIT, "--no-hooks"])
    assert not late.back_up("too-early")
    assert "finishes-the-restore" in next(directory.glob("too-early-*.log")).read_text()
    assert old.exists()
    late.upgrade()
    assert late.client(late.endpoints()[1]).xlen("orders") == 1
    assert late.back_up("after-the-restore")
    assert release.back_up("after-the-rollback")
    assert not old.exists()
    for finished in (late, release, source):
        finished.remove()
    shutil.rmtree(backup.parent)


def test_nodes_know_their_zones_and_need_a_password(release: Release) -> None:
    zones = {node: pod["metadata"]["labels"][ZONE_LABEL] for node, pod in release.pods().items()}
    assert sorted(zones.values()) == ["a", "b", "c"]
    wait_until("zones are known", lambda: {node["id"]: node["zone"] for node in release.status()["nodes"]} == zones)
    with pytest.raises(redis.AuthenticationError):
        redis.Redis(release.endpoints()[1], protocol=2, socket_timeout=60).xlen("orders")
    run("helm", "test", release.name)


def test_scaling_under_load(release: Release) -> None:
    uids, password = release.uids(), release.password()
    with Load(release) as load:
        release.upgrade("nodes=6")
        release.settle(6)
        assert not release.jobs("scale")
        # The remaining nodes never see another number than 6.
        (release.directory / "stale").touch()
        try:
            for nodes in (3, 6):
                release.upgrade(f"nodes={nodes}")
                release.settle(nodes)
        finally:
            (release.directory / "stale").unlink()
    assert uids.items() <= release.uids().items()
    assert release.password() == password
    assert not {1, 2, 3} & set(load.disconnected)
    assert not load.not_serving
    assert load.longest_wait < 1


def test_a_lost_zone_stops_no_shard(release: Release) -> None:
    nodes = len(release.pods())
    with Load(release):
        (release.directory / "down-a").touch()
        try:
            wait_until("the zone is down", lambda: len(release.endpoints()) == nodes * 2 // 3)
            wait_until("all shards have leaders", lambda: release.status()["health"] == "degraded")
            # Longer than a node stays in service without a majority, and than a command waits for a leader.
            time.sleep(12)
            assert len(release.endpoints()) == nodes * 2 // 3
        finally:
            (release.directory / "down-a").unlink()
        release.settle(nodes)


def test_a_rollback_removes_nodes(release: Release) -> None:
    with Load(release):
        run("helm", "rollback", release.name, "1", *WAIT)
        release.settle(3)


def test_resharding_under_load(release: Release) -> None:
    def slot_owners() -> int | None:
        status = release.status()
        return None if status["goal"] else sum(1 for shard in status["shards"] if shard["slots"])

    uids = release.uids()
    with Load(release) as load:
        for shards in (8, 6):
            release.upgrade(f"shards={shards}")
            wait_until(f"there are {shards} shards", lambda shards=shards: slot_owners() == shards)
    assert release.uids() == uids
    assert not load.not_serving


def test_a_rolling_upgrade(release: Release) -> None:
    uids = release.uids()
    with Load(release):
        release.upgrade("config.maxclients=1234")
        release.settle(3)
    assert not set(uids.values()) & set(release.uids().values())
    for address in release.endpoints().values():
        assert release.client(address).config_get("maxclients") == {"maxclients": "1234"}


def test_a_rollback_repairs_a_broken_upgrade(release: Release) -> None:
    uids = release.uids()
    with Load(release):
        with pytest.raises(AssertionError, match="UPGRADE FAILED"):
            release.upgrade("config.no-such-setting=1", flags=["--wait", "--timeout=15s"])
        wait_until("only node 3 is out of service", lambda: set(release.endpoints()) == {1, 2})
        run("helm", "rollback", release.name, *WAIT)
        release.settle(3)
    assert [release.uids()[node] for node in (1, 2)] == [uids[1], uids[2]]


def test_the_claim_template_is_fixed(release: Release) -> None:
    with pytest.raises(AssertionError, match="an upgrade cannot change"):
        release.upgrade("persistence.size=1Ti")


def test_an_outage_is_no_broken_installation(release: Release) -> None:
    uids, outages = release.uids(), [release.directory / f"down-{zone}" for zone in "abc"]
    for outage in outages:
        outage.touch()
    try:
        wait_until("all nodes are down", lambda: not release.endpoints())
        release.upgrade(flags=[])
    finally:
        for outage in outages:
            outage.unlink()
    release.settle(3)
    assert release.uids() == uids


def test_a_lost_volume_is_filled_again(release: Release) -> None:
    claim = f"{CORE}/persistentvolumeclaims/data-rivermark-1"
    before = release.api.call("GET", claim)["metadata"]["uid"]
    with Load(release):
        run("kubectl", "delete", "pvc", "data-rivermark-1", "--wait=false")
        run("kubectl", "delete", "pod", "rivermark-1")
        release.settle(3)
    assert release.api.call("GET", claim)["metadata"]["uid"] != before
    run("helm", "test", release.name)


def test_evictions_take_one_node_at_a_time(release: Release) -> None:
    def evict(pod: str) -> object:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        return release.api.call("POST", f"{CORE}/pods/{pod}/eviction", eviction)

    wait_until("the first eviction is allowed", lambda: evict("rivermark-2"))
    with pytest.raises(ApiError, match="disruption budget"):
        evict("rivermark-3")
    release.settle(3)


def test_a_failed_hook_deletes_no_pod(release: Release) -> None:
    release.upgrade("nodes=5")
    release.settle(5)
    uids = release.uids()
    # While node 2 is down, no replica can move to it.
    outage = release.directory / f"down-{release.pods()[2]['metadata']['labels'][ZONE_LABEL]}"
    outage.touch()
    try:
        wait_until("the zone is down", lambda: len(release.endpoints()) < 5)
        with pytest.raises(AssertionError, match="pre-upgrade hooks failed"):
            release.upgrade("nodes=3", "scaling.waitSeconds=3")
        assert release.uids() == uids
    finally:
        outage.unlink()
    release.upgrade("nodes=5", "scaling.waitSeconds=100")
    release.settle(5)


def test_shrinking_after_kubectl_scale(release: Release) -> None:
    for replicas in (6, 5):
        run("kubectl", "scale", "statefulset", release.name, f"--replicas={replicas}")
    release.upgrade("nodes=3", flags=[*WAIT, "--force-conflicts"])
    release.settle(3)


def test_the_claim_template_changes_without_a_restart(release: Release) -> None:
    uids = release.uids()
    run("kubectl", "delete", "statefulset", release.name, "--cascade=orphan")
    release.upgrade("persistence.size=30Gi")
    release.settle(3)
    assert release.uids() == uids


def test_a_new_installation_continues_with_the_volumes(release: Release) -> None:
    password = release.password()
    release.client(release.endpoints()[1]).xadd("kept", {"n": 1})
    zones = [pod["metadata"]["labels"][ZONE_LABEL] for _, pod in sorted(release.pods().items())]
    run("helm", "uninstall", release.name)
    wait_until("the pods are gone", lambda: not release.pods())
    # The values for Argo CD, and for Kubernetes before 1.35.
    listed = [f"listed-{zone}" for zone in zones]
    release.install(*VALUES, "scaling.hook=false", f"placement.nodeZones={{{','.join(listed)}}}")
    release.settle(3)
    assert release.password() == password
    assert release.client(release.endpoints()[2]).xlen("kept") == 1
    wait_until("the zones are the listed ones", lambda: [node["zone"] for node in release.status()["nodes"]] == listed)


def test_a_backup_is_restored_into_a_release_with_tls(release: Release, tmp_path: Path) -> None:
    release.client(release.endpoints()[1]).xadd("orders", {"item": "book"})
    run("kubectl", "create", "job", "backup-now", "--from=cronjob/rivermark-backup")
    run("kubectl", "wait", "--for=condition=Complete", "job/backup-now", "--timeout=60s")
    (backup,) = release.directory.glob("volumes/*/rivermark-*.backup")
    run("helm", "uninstall", release.name)

    domain = f"rivermark-tls-nodes.{NAMESPACE}.svc.cluster.local"
    issue_certificate(tmp_path, [domain, f"*.{domain}"])
    files = [f"--from-file={tmp_path / name}" for name in ("ca.crt", "tls.crt", "tls.key")]
    run("kubectl", "create", "secret", "generic", "certificate", *files)
    restored = Release(release.api, release.directory, "rivermark-tls")
    # More nodes than replicas, so that some have to join while Helm waits.
    restored.install(
        "nodes=4,tls.enabled=true,tls.existingSecret=certificate",
        f"backup.persistence.existingClaim=rivermark-backups,restore.files={{{backup.name}}}",
    )
    restored.settle(4)
    tls = {"ssl": True, "ssl_ca_certs": str(tmp_path / "ca.crt"), "ssl_check_hostname": False}
    address = restored.endpoints()[4]
    assert redis.Redis(address, 6380, password=restored.password(), socket_timeout=60, **tls).xlen("orders") == 1
    with pytest.raises(redis.ConnectionError):
        restored.client(address).ping()
    with pytest.raises(AssertionError, match="cannot change cluster-tls"):
        restored.upgrade("tls.cluster=false")
    restored.upgrade("nodes=3", "restore.files=null")
    assert [node["id"] for node in restored.status()["nodes"]] == [1, 2, 3]
