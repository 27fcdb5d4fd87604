"""Installs two regions with Helm, operates them under load, and checks every session."""

from __future__ import annotations

import json
import ssl
import subprocess
from collections import Counter

import pytest

from tests.engines.kubernetes.engine import CONTROLLER, GUIDE, HERE, IMAGE, TIMEOUT_S, Engine, wait_on_kubernetes
from tests.engines.kubernetes.load import Load, find_wrong_sessions

REGIONS = ("eu", "us")
# The default requests of eight nodes do not fit on two cores.
COMMON_VALUES = f"--set=image.repository={IMAGE},resources.requests.cpu=50m"
BACKUP_CLAIM = {
    "apiVersion": "v1",
    "kind": "PersistentVolumeClaim",
    "metadata": {"name": "backups"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}


pytestmark = pytest.mark.scenario


@pytest.fixture(scope="module", autouse=True)
def applications(engine: Engine) -> list[str]:
    """Follows the guide, and returns the addresses of the applications."""
    engine.import_express()
    for namespace in (*REGIONS, *(f"shop-{region}" for region in REGIONS)):
        engine.sandbox.run("kubectl", "create", "namespace", namespace)
        engine.sandbox.run("kubectl", "label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")
    client = "--set=clients[0].name=shop,clients[0].namespace=shop-"
    engine.helm("install", "eu", COMMON_VALUES, f"{client}eu", "--set=region=eu,otherRegions={us}")
    manifest = engine.kubectl("eu", "get", "secret", "sojourn-join-us", "--template={{.data.manifest | base64decode}}")
    engine.kubectl("us", "apply", "--server-side", "--filename=-", stdin=manifest)
    join = "join.secret=sojourn-join-us,join.seeds={sojourn-eu-0.sojourn-nodes.eu.svc.cluster.local:7001}"
    engine.helm("install", "us", COMMON_VALUES, f"{client}us", f"--set=region=us,{join}")
    for region in REGIONS:
        engine.kubectl(f"shop-{region}", "apply", f"--filename={HERE / 'application.yaml'}")
    for region in REGIONS:
        engine.sandbox.run("helm", "test", "sojourn", "--namespace", region)
        engine.kubectl(f"shop-{region}", "wait", "pod/shop", "--for=condition=Ready", f"--timeout={TIMEOUT_S}s")
    return [engine.get(f"shop-{region}", "pod", "shop")["status"]["podIP"] for region in REGIONS]


@pytest.fixture(scope="module")
def load(sandbox, applications):
    load = Load(sandbox, applications)
    load.start()
    yield load
    load.stop()


@pytest.fixture
def under_load(load, request):
    """Counts the requests during a test. More than 90% must succeed."""
    load.phase = request.node.name
    yield
    errors = Counter(error for name, error in load.failures if name == load.phase)
    requests = load.requests[load.phase]
    print(f" {errors.total()} of {requests} requests failed", dict(errors) or "")
    assert errors.total() < requests / 10


def test_nodes_take_their_zone_from_kubernetes(engine: Engine) -> None:
    zones = [member["zone"] for member in engine.members()]
    assert zones == ["zone-a"] * 6, f"the zones are {zones}"


def test_root_key_is_confined(engine: Engine) -> None:
    """The root key is in one Secret, which no node can read."""
    key = engine.get("eu", "secret", "sojourn-ca")["data"]["tls.key"]
    secrets = engine.get("eu", "secrets", "--all-namespaces")["items"]
    owners = [item["metadata"]["name"] for item in secrets if key in item["data"].values()]
    assert owners == ["sojourn-ca"], f"the root key is in {owners}"
    question = ["kubectl", "-n", "eu", "auth", "can-i", "get", "secret/sojourn-ca"]
    for account, expected in (("sojourn", "no"), ("sojourn-renew", "yes")):
        command = [*question, f"--as=system:serviceaccount:eu:{account}"]
        answer = engine.sandbox.run(*command, status=None).strip()
        assert answer == expected, f"can the service account {account} read the root key? {answer}"


@pytest.mark.usefixtures("under_load")
def test_rolling_upgrade(engine: Engine) -> None:
    """Changes a setting, which replaces every pod and no key."""
    keys = [engine.secret("eu", name) for name in ("sojourn-keys", "sojourn-ca", "sojourn-passwords")]
    old_pods = engine.pod_uids("eu")
    engine.helm("upgrade", "eu", "--reuse-values", "--set=config.telemetry.log_format=json")
    engine.kubectl("eu", "rollout", "status", "statefulset/sojourn-eu", f"--timeout={TIMEOUT_S}s")
    assert not old_pods & engine.pod_uids("eu"), "the upgrade did not replace every pod"
    kept = keys == [engine.secret("eu", name) for name in ("sojourn-keys", "sojourn-ca", "sojourn-passwords")]
    assert kept, "the upgrade changed a key"


@pytest.mark.usefixtures("under_load")
def test_deleted_pod(engine: Engine) -> None:
    """Deletes the bootstrap node's pod. Meanwhile, the PodDisruptionBudget rejects an eviction."""
    old_pods = engine.pod_uids("eu")
    engine.kubectl("eu", "delete", "pod", "sojourn-eu-0", "--wait=false")
    wait_on_kubernetes(
        "the budget is used", lambda: engine.get("eu", "pdb", "sojourn")["status"]["disruptionsAllowed"] == 0
    )
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "sojourn-eu-1"}}
    command = ["kubectl", "create", "--raw=/api/v1/namespaces/eu/pods/sojourn-eu-1/eviction", "--filename=-"]
    assert "disruption budget" in engine.sandbox.run(
        *command, stdin=json.dumps(eviction), status=1, stderr=subprocess.STDOUT
    )
    wait_on_kubernetes("the pod is replaced", lambda: engine.pod_uids("eu") - old_pods)
    engine.wait_for_nodes(3)


@pytest.mark.usefixtures("under_load")
def test_scale_out(engine: Engine) -> None:
    """Adds two nodes, without restarting the others."""
    old_pods = engine.pod_uids("eu")
    engine.helm("upgrade", "eu", "--reuse-values", "--set=replicas=5")
    engine.wait_for_nodes(5)
    assert old_pods < engine.pod_uids("eu"), "scaling out restarted a pod"


@pytest.mark.usefixtures("under_load")
@pytest.mark.parametrize(
    ("kind", "file"), [("signing", "cluster.key"), ("cluster", "cluster.key"), ("disk", "disk.key")]
)
def test_key_rotation(engine: Engine, kind: str, file: str) -> None:
    """Follows the guide while eu has five nodes. No pod restarts."""

    def keys_by_node() -> dict[str, object]:
        keys: dict[str, object] = {}

        def have_all_responded() -> bool:
            status = engine.kubectl("us", "exec", CONTROLLER, "--", "sojourn", "keys", "status", "--json")
            keys.update({node["name"]: node["keys"][kind] for node in json.loads(status)["nodes"] if "keys" in node})
            return len(keys) == 8

        wait_on_kubernetes("all nodes report their keys", have_all_responded)
        return keys

    old_keys, old_pods = keys_by_node(), engine.pod_uids("eu") | engine.pod_uids("us")
    changes = {"rotate signing": f"rotate {kind} --jwks-cache 0s --token-lifetime 0s", "cluster.key": file}
    output = engine.follow(GUIDE, "Rotate the cluster, signing or disk key", changes)
    changed = [name for name, keys in keys_by_node().items() if keys != old_keys[name]]
    assert f"rotated the {kind} key on {len(changed)} nodes" in output
    assert len(changed) == (5 if kind == "disk" else 8)
    assert old_pods == engine.pod_uids("eu") | engine.pod_uids("us")


def test_install_key_rejects_other_and_earlier_files(engine: Engine) -> None:
    before = engine.secret("us", "sojourn-keys")
    (engine.sandbox.home / "first.key").write_text(engine.secret("us", "sojourn-join-us")["cluster.key"])
    for file, message in (("disk.key", "shares no key"), ("first.key", "has a later or concurrent step")):
        assert message in engine.sandbox.shell(f"KEY_FILE={file} deploy/helm/install-key sojourn-keys -n us", status=1)
    assert engine.secret("us", "sojourn-keys") == before


@pytest.mark.usefixtures("under_load")
def test_pod_starts_with_the_rotated_keys(engine: Engine) -> None:
    engine.kubectl("eu", "delete", "pod", "sojourn-eu-1")
    engine.wait_for_nodes(5)


@pytest.mark.usefixtures("under_load")
def test_scale_in(engine: Engine) -> None:
    """Removes two nodes concurrently, by lowering the replica count."""
    engine.helm("upgrade", "eu", "--reuse-values", "--set=replicas=3")
    engine.wait_for_nodes(3)


@pytest.mark.usefixtures("under_load")
def test_certificate_renewal(engine: Engine) -> None:
    """Forces a renewal in the region with the intermediate CA. The running nodes present the new certificates."""
    old_pods = engine.pod_uids("us")
    old_certificates = engine.secret("us", "sojourn-nodes")
    engine.helm("upgrade", "us", "--reuse-values", "--set=tls.renewalId=1")
    certificates = engine.secret("us", "sojourn-nodes")

    def presents_new_certificate(pod: str) -> bool:
        with engine.connect_to_redis("us", f"{pod}.sojourn-nodes.us.svc.cluster.local") as connection:
            presented = ssl.DER_cert_to_PEM_cert(connection.getpeercert(binary_form=True) or b"")
        return presented in certificates[f"{pod}.crt"] and presented not in old_certificates[f"{pod}.crt"]

    pods = [f"sojourn-us-{ordinal}" for ordinal in range(3)]
    wait_on_kubernetes("all nodes present new certificates", lambda: all(map(presents_new_certificate, pods)))
    assert old_pods == engine.pod_uids("us"), "the renewal restarted a pod"


@pytest.mark.usefixtures("under_load")
def test_cron_jobs(engine: Engine) -> None:
    """Runs the backup and the daily renewal once."""
    engine.kubectl("us", "create", "--filename=-", stdin=json.dumps(BACKUP_CLAIM))
    backup = "--set=backup.enabled=true,backup.volume.persistentVolumeClaim.claimName=backups"
    engine.helm("upgrade", "us", "--reuse-values", backup)
    expected_logs = {"backup": "saved the backup", "renew": "all Secrets are up to date"}
    for job in expected_logs:
        engine.kubectl("us", "create", "job", job, f"--from=cronjob/sojourn-{job}")
    for job, expected in expected_logs.items():
        engine.kubectl("us", "wait", f"job/{job}", "--for=condition=Complete", f"--timeout={TIMEOUT_S}s")
        log = engine.kubectl("us", "logs", f"job/{job}")
        assert expected in log, f"the {job} job logged: {log}"


def test_no_acknowledged_write_is_lost_and_no_logout_is_undone(engine, applications, load):
    load.stop()
    states = Counter(session.state for session in load.sessions)
    assert states["live"] and states["logged out"], "the load created too few sessions"
    assert load.violations == []
    for region, application in zip(REGIONS, applications, strict=True):
        assert find_wrong_sessions(engine, region, application, load.sessions) == []
    print(f"Both regions have all {states['live']} live sessions, and none of {states['logged out']} logged-out ones.")
