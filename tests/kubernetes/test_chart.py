"""The chart renders valid manifests, whose configuration a node accepts, and refuses bad values."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import kubernetes_validate
import pytest
import yaml
from images import VARIABLES as IMAGE_VARIABLES
from programs import CHART, HELM, ROOT, Resource, binary, issue_certificate, require, run

TEXT = "a\"b' #c: {{ d }} $(POD_NAME) $$ \\ <é>"
DEFAULTS = yaml.safe_load((CHART / "values.yaml").read_text())
VALUES: dict[str, Resource] = {
    "defaults": {},
    "single": {"nodes": 1, "replication": 1, "auth": {"enabled": False}, "placement": {"zones": "none"}},
    "job queues": yaml.safe_load((CHART / "examples/job-queues.yaml").read_text()),
    "previous image": {"image": {"tag": "0.6.0"}, "rollout": {"strategy": "OnDelete"}, "volumePod": {"node": 2}},
    "rendered": {
        "nodes": 5,
        "ipv6": True,
        "auth": {"existingSecret": "123"},
        "scaling": {"hook": False},
        "placement": {"machines": "preferred", "nodeZones": ["a", "no", "3"]},
        "tls": {"enabled": True, "existingSecret": "tls", "cluster": False, "allowPlaintext": True},
    },
    "everything": {
        "nodes": 6,
        "fullnameOverride": "long" * 15,
        "config": {"maxmemory": 8_000_000_000, "lease-reads": True, "metrics-streams": [TEXT], "log-format": "json"},
        "auth": {"password": TEXT, "secondPassword": TEXT},
        "extraContainers": [{"name": "beside", "image": "a", "args": [TEXT]}],
        "extraInitContainers": [{"name": "before", "image": "b"}],
        "volumePod": {"node": 1, "image": "busybox", "readOnly": False},
        "commonLabels": {"team": "true"},
        "podAnnotations": {"note": TEXT},
        "service": {"type": "LoadBalancer", "loadBalancerSourceRanges": ["192.0.2.0/24"]},
        "tls": {"enabled": True, "certManager": {"issuerRef": {"name": "ca"}}, "clientCertificates": "required"},
        "networkPolicy": {"httpFrom": [{"namespaceSelector": {}}], "clientsFrom": [{"podSelector": {}}]},
        "metrics": {name: {"enabled": True} for name in ("serviceMonitor", "prometheusRule", "dashboard")},
        "backup": {"enabled": True},
        "archive": {"location": "s3://b/prod", "keepDays": "off"},
        "restore": {"files": ["a.backup", "s3://b/c"], "extraArgs": ["--match", TEXT]},
    },
}


@pytest.fixture(scope="module")
def helm() -> Path:
    require(HELM)
    return HELM


def render(helm: Path, values: Resource | str, *flags: str, chart: Path = CHART) -> list[Resource]:
    """A string is the text of a values file."""
    file = values if isinstance(values, str) else json.dumps(values)
    text = run(helm, "template", "rivermark", chart, "--kube-version=1.31.0", "-f-", *flags, stdin=file)
    return [manifest for manifest in yaml.safe_load_all(text) if manifest]


def refusal(helm: Path, values: Resource | str, *flags: str) -> str:
    with pytest.raises(AssertionError) as failure:
        render(helm, values, *flags)
    return str(failure.value).partition("Error:")[2]


def expand(text: str, variables: dict[str, str]) -> str:
    """As a kubelet expands arguments and variables."""
    return re.sub(r"\$\$|\$\((\w+)\)", lambda found: variables.get(found[1], found[0]) if found[1] else "$", text)


def find(manifests: list[Resource], kind: str, component: str = "node") -> Resource:
    labels = {"app.kubernetes.io/component": component}.items()
    (found,) = (m for m in manifests if m["kind"] == kind and labels <= m["metadata"]["labels"].items())
    return found


def hook_arguments(manifests: list[Resource]) -> list[str]:
    (container,) = find(manifests, "Job", "scale")["spec"]["template"]["spec"]["containers"]
    return container["args"]


def notes(helm: Path, values: Resource) -> str:
    """`helm template` does not print them."""
    text = run(helm, "install", "rivermark", CHART, "--dry-run=client", "-f-", stdin=json.dumps(values))
    return text.partition("\nNOTES:\n")[2]


def test_lint(helm: Path) -> None:
    run(helm, "lint", "--strict", "--kube-version=1.31.0", CHART)


@pytest.mark.parametrize("name", VALUES)
def test_manifests_are_valid(helm: Path, name: str) -> None:
    for manifest in render(helm, VALUES[name]):
        assert len(manifest["metadata"]["name"]) <= (52 if manifest["kind"] in ("StatefulSet", "CronJob") else 63)
        if not manifest["apiVersion"].startswith(("monitoring.coreos.com", "cert-manager.io")):
            kubernetes_validate.validate(manifest, "1.31", strict=True)


def node_container(manifests: list[Resource]) -> Resource:
    return find(manifests, "StatefulSet")["spec"]["template"]["spec"]["containers"][0]


def mount(container: Resource, manifests: list[Resource], root: Path) -> dict[str, str]:
    """Creates the container's volumes and its configuration below `root`, and returns its variables."""
    for volume in container["volumeMounts"]:
        (root / volume["mountPath"][1:]).mkdir()
    for file, text in find(manifests, "ConfigMap")["data"].items():
        (root / "config" / file).write_text(text)
    fields = {
        "POD_NAME": "rivermark-1",
        "RIVERMARK_NODE_ID": "1",
        "RIVERMARK_NODE_ID_FROM_IP": "127.0.0.1",
        "RIVERMARK_ZONE": "",
    }
    variables = dict(IMAGE_VARIABLES)
    for variable in container["env"]:
        value = expand(variable.get("value", fields.get(variable["name"], "password")), variables)
        variables[variable["name"]] = f"{root}{value}" if value.startswith("/") else value
    return variables


def assert_accepts_configuration(container: Resource, manifests: list[Resource], root: Path) -> None:
    variables = mount(container, manifests, root)
    (root / "secret/cluster-secret").write_text("s" * 32)
    if password := variables.get("RIVERMARK_REQUIREPASS_FILE"):
        Path(password).write_text("password")
    if (root / "tls").exists():
        issue_certificate(root / "tls", ["rivermark"])
    # A node opens its data directory after it has checked its settings and opened its ports.
    Path(variables["RIVERMARK_DATA_DIR"]).touch()
    # The chart's ports are fixed, and another program on this machine may have them.
    command = ["unshare", "--map-root-user", "--net", binary(), *container["args"]]
    result = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=60)
    assert result.returncode != 0
    assert variables["RIVERMARK_DATA_DIR"] in result.stderr.splitlines()[-1]


@pytest.mark.parametrize("name", VALUES)
def test_a_node_accepts_its_configuration(helm: Path, name: str, tmp_path: Path) -> None:
    manifests = render(helm, VALUES[name])
    assert_accepts_configuration(node_container(manifests), manifests, tmp_path)


@pytest.mark.parametrize("name", VALUES)
def test_the_check_before_an_upgrade_needs_no_secret(helm: Path, name: str, tmp_path: Path) -> None:
    """Its Job has the variables of a node, but mounts only the configuration."""
    manifests = render(helm, VALUES[name])
    variables = mount(node_container(manifests), manifests, tmp_path)
    result = subprocess.run([binary(), "server", "--check"], env=variables, capture_output=True, text=True, timeout=60)
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize("zones", [[], ["a", "b", "c"]])
def test_a_sidecar_accepts_its_configuration(helm: Path, zones: list[str], tmp_path: Path) -> None:
    example = yaml.safe_load((CHART / "examples/router-sidecar.yaml").read_text())
    (router,) = example["spec"]["template"]["spec"]["initContainers"]
    assert_accepts_configuration(router, render(helm, {"placement": {"nodeZones": zones}}), tmp_path)


def test_scaling_restarts_no_pod(helm: Path) -> None:
    def template(values: Resource) -> Resource:
        return find(render(helm, values), "StatefulSet")["spec"]["template"]

    for values in (VALUES["defaults"], VALUES["rendered"]):
        assert template({**values, "nodes": 3}) == template({**values, "nodes": 9, "shards": 9, "replication": 5})
    assert template({}) != template({"config": {"maxclients": 5}})


def test_only_a_password_in_a_variable_restarts_the_pods(helm: Path) -> None:
    def restarts(old: str, tag: str = "") -> bool:
        rendered = (render(helm, {"auth": {"password": word}, "image": {"tag": tag}}) for word in (old, f"new{old}"))
        before, after = (find(manifests, "StatefulSet")["spec"]["template"] for manifests in rendered)
        return before != after

    assert not restarts("password")
    assert restarts("password\n")
    assert restarts("password", "0.6.0")


def test_only_listed_routers_reach_the_rpc_port(helm: Path) -> None:
    def peers(values: Resource) -> list[Resource]:
        rules = find(render(helm, values), "NetworkPolicy")["spec"]["ingress"]
        return [peer for rule in rules if {"port": 16379} in rule["ports"] for peer in rule["from"]]

    example = yaml.safe_load((CHART / "examples/router-sidecar.yaml").read_text())
    kubernetes_validate.validate(example, "1.31", strict=True)
    router = {"podSelector": {"matchLabels": example["spec"]["template"]["metadata"]["labels"]}}
    (own,) = peers(VALUES["job queues"])
    assert peers({"networkPolicy": {"routersFrom": [router]}}) == [own, router]


def test_backups_in_a_bucket_need_no_volume(helm: Path) -> None:
    manifests = render(helm, {"backup": {"enabled": True, "location": "s3://b/nightly"}})
    assert "PersistentVolumeClaim" not in [manifest["kind"] for manifest in manifests]
    pod = find(manifests, "CronJob", "backup")["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    assert pod["containers"][0]["args"] == ["backup", "--into-directory", "s3://b/nightly", "--keep-days", "14"]
    assert "backups" not in [volume["name"] for volume in pod["volumes"]]


UP = 'up{job="rivermark", cluster="a"}'
NO_BACKUP = 'rivermark_backup_last_success_timestamp_seconds{job="rivermark", cluster="a"}'
CRON_JOB = '{namespace="default", cronjob="rivermark-backup"}'
FAILED = 'kube_job_failed{namespace="default", job_name="rivermark-backup-1", condition="true"}'
WATCHED = {UP: 1, NO_BACKUP: 0, f"kube_cronjob_info{CRON_JOB}": 1}


@pytest.mark.parametrize(
    ("series", "minutes", "expected"),
    [
        ({'up{job="rivermark", cluster="b"}': 1}, 6, "RivermarkPodsGone"),
        (WATCHED | {f"kube_cronjob_next_schedule_time{CRON_JOB}": 7 * 86400}, 26 * 60, None),
        (WATCHED | {f"kube_cronjob_next_schedule_time{CRON_JOB}": 600}, 75, "RivermarkBackupNeverSucceeded"),
        (WATCHED | {FAILED: 1}, 2, "RivermarkBackupNeverSucceeded"),
        (WATCHED | {FAILED: 1, f"kube_cronjob_status_last_successful_time{CRON_JOB}": 1}, 2, None),
        ({UP: 1, NO_BACKUP: 0}, 24 * 60, None),
        ({UP: 1, NO_BACKUP: 0}, 26 * 60, "RivermarkBackupMissing"),
    ],
)
def test_the_alerts_of_a_release(
    helm: Path, tmp_path: Path, series: dict[str, int], minutes: int, expected: str | None
) -> None:
    require("promtool")
    metrics = {"serviceMonitor": {"clusterLabel": "a"}, "prometheusRule": {"enabled": True, "shared": False}}
    manifests = render(helm, {"metrics": metrics, "backup": {"enabled": True}})
    (rules,) = (manifest["spec"] for manifest in manifests if manifest["kind"] == "PrometheusRule")
    (tmp_path / "rules.json").write_text(json.dumps(rules))
    firing = [{"labels": f'{{alertname="{expected}"}}', "value": 1}] if expected else []
    query = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": f"{minutes}m"}
    inputs = [{"series": name, "values": f"{value}x{minutes}"} for name, value in series.items()]
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": [query | {"exp_samples": firing}]}
    (tmp_path / "test.json").write_text(json.dumps({"rule_files": ["rules.json"], "tests": [test]}))
    run("promtool", "test", "rules", tmp_path / "test.json")


def jobs(manifests: list[Resource]) -> set[tuple[str, str | None]]:
    """The component of each, and the events whose hook it is."""
    found = (manifest["metadata"] for manifest in manifests if manifest["kind"] == "Job")
    return {(m["labels"]["app.kubernetes.io/component"], m.get("annotations", {}).get("helm.sh/hook")) for m in found}


@pytest.mark.parametrize("flags", [[], ["--is-upgrade"]])
def test_the_goal_is_configuration(helm: Path, flags: list[str]) -> None:
    manifests = render(helm, {"nodes": 6, "shards": 8}, *flags)
    files = find(manifests, "ConfigMap")["data"]
    assert files["goal.toml"] == "nodes = 6\nshards = 8\nreplication = 3\nforce = false\n"
    assert "goal-file" not in files["rivermark.toml"], "an earlier image would not start"
    assert jobs(manifests) == {("scale", "pre-rollback")}
    assert not jobs(render(helm, {"nodes": 6, "scaling": {"hook": False}}, *flags))


def test_an_image_without_goal_files_is_scaled_by_a_job(helm: Path) -> None:
    manifests = render(helm, {"nodes": 6, "shards": 6, "image": {"tag": "0.3.0"}})
    assert jobs(manifests) == {("scale", "pre-rollback"), ("scale", None)}
    assert "--replication" not in json.dumps(manifests)


def test_a_restore_is_no_lasting_part_of_a_release(helm: Path) -> None:
    def lasting(values: Resource) -> list[Resource]:
        return [m for m in render(helm, values) if "helm.sh/hook" not in m["metadata"].get("annotations", {})]

    plain = {"backup": {"enabled": True}, "auth": {"existingSecret": "own"}}
    values = {**plain, "restore": {"files": ["a.backup"]}}
    assert lasting(values) == lasting(plain)
    assert ("restore", "post-install") in jobs(render(helm, values))
    assert "restore" not in dict(jobs(render(helm, values, "--is-upgrade")))
    # Argo CD would run a hook at every sync.
    rendered = render(helm, {**values, "scaling": {"hook": False}})
    assert ("restore", None) in jobs(rendered)
    assert find(rendered, "CronJob", "backup")["spec"]["suspend"]


def test_the_hook_asks_for_the_whole_goal(helm: Path) -> None:
    def command(force: bool) -> str:
        return " ".join(hook_arguments(render(helm, {"nodes": 3, "shards": 8, "scaling": {"force": force}})))

    assert command(False) == "cluster scale --nodes 3 --shards 8 --replication 3 --wait-for removal --wait-seconds 3600"
    assert command(True) == f"{command(False)} --force"


@pytest.mark.parametrize("flags", [[], ["--is-upgrade"], ["--set=shards=null"]])
@pytest.mark.parametrize("tag", ["", "0.7.0"])
def test_by_default_a_new_cluster_has_one_shard_and_others_keep_theirs(helm: Path, tag: str, flags: list[str]) -> None:
    manifests = render(helm, {"nodes": 6, "image": {"tag": tag}}, *flags)
    files = find(manifests, "ConfigMap")["data"]
    assert "\nshards = 1\n" in files["rivermark.toml"]
    assert files["goal.toml"] == "nodes = 6\nreplication = 3\nforce = false\n"
    assert hook_arguments(manifests)[:7] == ["cluster", "scale", "--nodes", "6", "--keep-shards", "--replication", "3"]


@pytest.mark.parametrize("values", [{}, {"shards": 2, "scaling": {"force": True}}])
def test_the_program_accepts_the_arguments_of_the_hook(helm: Path, values: Resource) -> None:
    run(binary(), *hook_arguments(render(helm, values)), "--help")


def test_the_notes_name_nodes_that_store_nothing(helm: Path) -> None:
    for values in ({"nodes": 6}, {"nodes": 6, "shards": 1}):
        assert re.search("only 3 of the 6 nodes store data.*--set shards=6", notes(helm, values), re.DOTALL)
    for values in ({}, {"nodes": 6, "shards": 2}, {"nodes": 5, "replication": 5}):
        assert "store data" not in notes(helm, values)


def test_the_notes_warn_of_an_image_that_cannot_keep_the_shards(helm: Path) -> None:
    pinned = {"image": {"tag": "0.7.0"}}
    assert "a rollback to this revision fails" in notes(helm, pinned)
    for values in ({}, pinned | {"shards": 3}, pinned | {"scaling": {"hook": False}}):
        assert "rollback" not in notes(helm, values)


def test_text_stays_text(helm: Path) -> None:
    manifests = render(helm, VALUES["everything"])
    assert find(manifests, "StatefulSet")["spec"]["template"]["metadata"]["annotations"]["note"] == TEXT
    config = find(manifests, "ConfigMap")["data"]["rivermark.toml"]
    assert json.loads(re.findall(r"metrics-streams = (.*)", config)[0]) == [TEXT]
    assert "maxmemory = 8000000000\n" in config
    (restore,) = find(manifests, "Job", "restore")["spec"]["template"]["spec"]["containers"]
    arguments = [expand(argument, {"POD_NAME": "pod"}) for argument in restore["args"]]
    assert arguments == ["restore", "--match", TEXT, "/backups/a.backup", "s3://b/c"]


@pytest.mark.parametrize(
    ("path", "file"),
    [
        ("config.redis-version", "config: {redis-version: 8.10}"),
        ("config.log-level", "config: {log-level: off}"),
        ("config.sentinel-names", "config: {sentinel-names: 0123}"),
        ("config.metrics-streams[1]", "config: {metrics-streams: [a, 1.50]}"),
        ("config.maxmemory", "config: {maxmemory: 9007199254740993}"),
        ("auth.password", "auth: {password: 0123}"),
        ("auth.password", "auth: {password: no}"),
        ("auth.secondPassword", "auth: {secondPassword: 1.50}"),
        ("auth.existingSecret", "auth: {existingSecret: 1e3}"),
        ("image.tag", "image: {tag: 1.10}"),
        ("placement.nodeZones[1]", "placement: {nodeZones: [se, no, dk]}"),
        ("restore.extraArgs[1]", "restore: {extraArgs: [--match, null]}"),
        ("commonLabels.version", "commonLabels: {version: 1.10}"),
        ("podLabels.true", "podLabels: {on: call}"),
        ("service.annotations.internal", "service: {annotations: {internal: yes}}"),
        ("nodeSelector.fast", "nodeSelector: {fast: true}"),
        ("jobs.extraEnv[0].value", "jobs: {extraEnv: [{name: A, value: 0123}]}"),
        ("extraContainers[0].args[0]", "extraContainers: [{name: a, args: [1.50]}]"),
    ],
)
def test_what_yaml_has_changed_is_refused(helm: Path, path: str, file: str) -> None:
    assert re.search(f"{re.escape(path)} .*put it in quotes", refusal(helm, file))


def test_every_setting_of_text_is_known_as_such(helm: Path) -> None:
    """A new one belongs into the list in `rivermark.checkSettingTypes`."""
    rows = (ROOT / "crates/node/config/src/settings.rs").read_text()
    types = "String|PathBuf|List|Secret|ReportedVersion|OutputLimits"
    names = re.findall(rf'^ +"([a-z-]+)" \w+: (?:Live<)?(?:{types})\b', rows, re.MULTILINE)
    assert "log-level" in names
    for name in names:
        assert f"config.{name} " in refusal(helm, {"config": {name: False}})


def test_settings_reach_the_node_as_they_were_meant(helm: Path, tmp_path: Path) -> None:
    file = """config:
      redis-version: 7.2
      console: no
      enable-debug-command: no
      lease-reads: on
      maxmemory: 8589934592
      maxdisk: "9007199254740993"
      slowlog-log-slower-than: -1
      log-level: "off"
      timeout:
    """
    manifests = render(helm, file)
    lines = {"redis-version = 7.2", "console = false", "maxmemory = 8589934592", 'log-level = "off"'}
    assert lines <= set(find(manifests, "ConfigMap")["data"]["rivermark.toml"].splitlines())
    assert_accepts_configuration(node_container(manifests), manifests, tmp_path)


def test_set_keeps_what_looks_like_a_number(helm: Path) -> None:
    settings = "config.redis-version=8.10,config.log-level=off,config.sentinel-names=123,config.maxmemory=8589934592"
    manifests = render(helm, {}, f"--set={settings},image.tag=1.10,podLabels.a=0123,podLabels.b=1e3,podLabels.c=no")
    lines = {'redis-version = "8.10"', 'log-level = "off"', "sentinel-names = 123", "maxmemory = 8589934592"}
    assert lines <= set(find(manifests, "ConfigMap")["data"]["rivermark.toml"].splitlines())
    assert node_container(manifests)["image"] == "rivermark:1.10"
    labels = find(manifests, "StatefulSet")["spec"]["template"]["metadata"]["labels"]
    assert [labels[key] for key in "abc"] == ["0123", "1e3", "no"]


def test_numbers_stay_numbers_in_objects_of_kubernetes(helm: Path) -> None:
    resources = {"requests": {"cpu": 0.5, "memory": 8589934592}, "limits": {"cpu": 2, "memory": 8589934592}}
    security = {"runAsUser": 1000680000, "supplementalGroups": [1000680000]}
    manifests = render(helm, {"resources": resources, "jobs": {"resources": resources}, "podSecurityContext": security})
    for kind, component in (("StatefulSet", "node"), ("Job", "scale")):
        pod = find(manifests, kind, component)["spec"]["template"]["spec"]
        assert pod["containers"][0]["resources"] == resources
        assert [pod["securityContext"][key] for key in security] == list(security.values())


def test_off_needs_no_quotes_for_the_archive(helm: Path) -> None:
    deployment = find(render(helm, "archive: {location: s3://b, keepDays: off}"), "Deployment", "archive")
    assert deployment["spec"]["template"]["spec"]["containers"][0]["args"][-2:] == ["--keep-days", "off"]


def test_the_copy_of_the_defaults_is_current() -> None:
    assert yaml.safe_load((CHART / "defaults.yaml").read_text()) == DEFAULTS


def emptied(values: Resource, depth: int) -> Resource:
    """Has null for the sections and lists at this depth, and for the text that is empty by default."""

    def items() -> Iterator[tuple[str, Resource | None]]:
        for key, value in values.items():
            if depth and isinstance(value, dict):
                yield key, emptied(value, depth - 1)
            elif not depth and (isinstance(value, dict | list) or value == ""):
                yield key, None

    return {key: value for key, value in items() if key not in ("requests", "limits", "drop")}


@pytest.mark.parametrize("depth", range(3))
@pytest.mark.parametrize("is_reused", [False, True])
def test_an_empty_section_has_its_defaults(helm: Path, tmp_path: Path, depth: int, is_reused: bool) -> None:
    def without_secrets(manifests: list[Resource]) -> list[Resource]:
        return [m | {"data": list(m["data"])} if m["kind"] == "Secret" else m for m in manifests]

    def without_nulls(defaults: Resource, values: Resource) -> Resource:
        kept = {key: value for key, value in defaults.items() if values.get(key, {}) is not None}
        return {key: without_nulls(value, values[key]) if values.get(key) else value for key, value in kept.items()}

    values, chart = emptied(DEFAULTS, depth), shutil.copytree(CHART, tmp_path / "chart")
    if is_reused:
        # With --reuse-values, the last revision's values replace the defaults, so the nulls find nothing to delete.
        (chart / "values.yaml").write_text(json.dumps(without_nulls(DEFAULTS, values)))
    flags = ["--set=backup.enabled=true,archive.location=s3://b,metrics.dashboard.enabled=true"] if depth == 2 else []
    assert without_secrets(render(helm, values, *flags, chart=chart)) == without_secrets(render(helm, {}, *flags))


def test_every_template_prepares_the_values() -> None:
    for template in (CHART / "templates").glob("[!_]*"):
        assert template.read_text().startswith('{{- include "rivermark.prepareValues" .'), template


def test_null_removes_fields_of_kubernetes(helm: Path) -> None:
    manifests = render(helm, {"resources": {"limits": None}, "podSecurityContext": {"runAsUser": None}})
    assert node_container(manifests)["resources"] == {"requests": DEFAULTS["resources"]["requests"]}
    assert "runAsUser" not in find(manifests, "StatefulSet")["spec"]["template"]["spec"]["securityContext"]


def test_one_archiver_runs_at_a_time(helm: Path) -> None:
    deployment = find(render(helm, VALUES["everything"]), "Deployment", "archive")["spec"]
    assert (deployment["replicas"], deployment["strategy"]) == (1, {"type": "Recreate"})
    pod = deployment["template"]
    assert deployment["selector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()
    assert pod["spec"]["restartPolicy"] == "Always"
    (archiver,) = pod["spec"]["containers"]
    assert archiver["args"] == ["backup", "--follow", "s3://b/prod", "--every", "10s", "--keep-days", "off"]


@pytest.mark.parametrize("label", ["", TEXT])
def test_the_label_of_the_cluster_can_be_set(helm: Path, label: str) -> None:
    values = VALUES["everything"] | {"metrics": {"serviceMonitor": {"enabled": True, "clusterLabel": label}}}
    [monitor] = [manifest for manifest in render(helm, values) if manifest["kind"] == "ServiceMonitor"]
    rules = monitor["spec"]["endpoints"][0]["relabelings"]
    [replacement] = [rule["replacement"] for rule in rules if rule["targetLabel"] == "cluster"]
    assert (replacement == label) if label else ("/longlong" in replacement)


def test_alerts_and_dashboard_are_those_of_the_repository(helm: Path) -> None:
    manifests = render(helm, VALUES["everything"])
    rules = ROOT / "deploy/prometheus/rivermark.rules.yml"
    dashboard = ROOT / "deploy/compose/grafana/dashboards/rivermark.json"
    advice = f"cp {rules} {dashboard} {CHART}/files"
    assert find(manifests, "PrometheusRule", "metrics")["spec"] == yaml.safe_load(rules.read_text()), advice
    assert find(manifests, "ConfigMap", "metrics")["data"]["rivermark.json"] == dashboard.read_text(), advice


def test_the_default_image_is_this_release() -> None:
    version = yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]
    assert f'\nversion = "{version}"\n' in (ROOT / "Cargo.toml").read_text()


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ("nodes=2", "set nodes to at least 3"),
        ("nodes=many", "nodes.*integer"),
        ("shards=0", "shards"),
        ("shards=1025", "shards"),
        ("nodes=6,image.tag=0.3.0", "set shards to the number"),
        ("replicas=5", "replicas.* not allowed"),
        ("persistence.size=20GB", "persistence.size"),
        ("placement.zones=yes", "placement.zones.*required.*preferred"),
        ("config.shards=6", "config.shards is set by the chart"),
        ("config.goal-file=goal.toml", "config.goal-file is set by the chart"),
        ("fullnameOverride=1st", "cannot name a Service"),
        ("auth.password=a,auth.existingSecret=b", "put the password into that Secret"),
        ("auth.password=a,auth.enabled=false", "clients would need no password"),
        ("auth.passwordKey=cluster-secret", "use two keys"),
        ("auth.secondPassword=a,auth.existingSecret=b", "put the password into that Secret"),
        ("auth.secondPassword=a,image.tag=0.6.0", "an image later than 0.6.0"),
        ("auth.secondPasswordKey=password", "a key of its own"),
        ("backup.location=/backups", "backup.location"),
        ("rollout.strategy=Recreate", "rollout.strategy"),
        ("tls.enabled=true", "set either tls.existingSecret or"),
        ("metrics.serviceMonitor.enabled=true", "networkPolicy.httpFrom"),
        ("preStopSeconds=60", "terminationGracePeriodSeconds"),
        ("restore.files={a.backup}", "no backup volume"),
        ("archive.location=/archive", "no volume is mounted"),
        ("archive.location=s3:/b", "archive.location"),
        ("archive.keepDays=true", "archive.keepDays"),
        ("archive.keepDays=0", "archive.keepDays"),
        ("nodes=null", "nodes"),
        ("auth.enabled=null", "enabled"),
        ("auth.password=1234", "auth.password must be text.*--set-string"),
        ("image.tag=1", "image.tag must be text.*--set-string"),
        ("podLabels.a=true", "podLabels.a must be text.*--set-string"),
        ("placement.nodeZones={1,2,3}", r"nodeZones\[0\] must be text.*--set-string"),
        ("backup.extraArgs={--mib-per-second,50}", r"extraArgs\[1\] must be text.*--set-string"),
    ],
)
def test_bad_values_are_refused(helm: Path, values: str, error: str) -> None:
    assert re.search(error, refusal(helm, {}, f"--set={values}"))
