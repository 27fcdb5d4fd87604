"""What each pod can read, after an upgrade from the previous release and in a new installation."""

import json

import pytest

from tests.engines.kubernetes.engine import CONTROLLER, GUIDE, IMAGE, TIMEOUT_S, Engine, wait_on_kubernetes
from tests.engines.kubernetes.pod_secrets import pod_files, readable_secrets
from tests.support.web import Response

VALUES = f"--set=image.repository={IMAGE},resources.requests.cpu=50m"
SHARED_BY_NODES = {
    "sojourn-keys/cluster.key",
    "sojourn-keys/id.key",
    "sojourn-keys/disk.key",
    "sojourn-passwords/redis-password",
    "sojourn-passwords/console-password",
    "sojourn-api-keys/api-keys.toml",
}
OTHERS_KEYS = {"sojourn-nodes/sojourn-eu-1.key", "sojourn-operator/tls.key"}

pytestmark = pytest.mark.scenario


def assert_isolated(engine: Engine, region: str, count: int = 3) -> None:
    for pod in (f"sojourn-{region}-{ordinal}" for ordinal in range(count)):
        assert readable_secrets(engine, region, pod) == {f"sojourn-nodes/{pod}.key", *SHARED_BY_NODES}


def upgrade(engine: Engine, *values: str) -> None:
    engine.helm("upgrade", "eu", "--reuse-values", *values)
    engine.kubectl("eu", "rollout", "status", "statefulset/sojourn-eu", f"--timeout={TIMEOUT_S}s")


def ask_controller(engine: Engine, token: str, request: object) -> Response:
    host = "sojourn-controller.eu.svc.cluster.local"
    return engine.fetch("/", {"Authorization": f"Bearer {token}"}, json.dumps(request), host=host, port=7443)


@pytest.fixture(scope="module")
def session(engine: Engine, previous_checkout) -> str:
    """Installs the previous release's chart and image, and returns the ID of a session."""
    engine.import_sojourn(previous_checkout / "bin", "previous")
    engine.sandbox.run("kubectl", "create", "namespace", "eu")
    engine.sandbox.run("kubectl", "label", "namespace", "eu", "pod-security.kubernetes.io/enforce=restricted")
    options = ["--namespace=eu", VALUES, "--set=region=eu,image.tag=previous", "--wait", f"--timeout={TIMEOUT_S}s"]
    engine.sandbox.run("helm", "install", "sojourn", previous_checkout / "deploy/helm/sojourn", *options)
    created = engine.kubectl("eu", "exec", "sojourn-eu-0", "--", "sojourn", "session", "create", "--json")
    return json.loads(created)["session_id"]


def test_new_chart_works_with_the_previous_image(engine: Engine, session: str) -> None:
    assert readable_secrets(engine, "eu", "sojourn-eu-0") >= {*OTHERS_KEYS, "sojourn-keys/backup.key"}
    upgrade(engine)
    assert "sojourn-keys/backup.key" not in readable_secrets(engine, "eu", "sojourn-eu-0")
    engine.kubectl("eu", "exec", "sojourn-eu-0", "--", "sojourn", "session", "get", session)


def test_new_image_isolates_the_pods(engine: Engine, session: str, version: str) -> None:
    engine.follow(GUIDE, "Rolling restarts and upgrades", {"NEW": version})
    engine.wait_for_nodes(3)
    assert_isolated(engine, "eu")
    engine.kubectl("eu", "exec", CONTROLLER, "--", "sojourn", "session", "get", session)
    assert f"kubectl exec {CONTROLLER}" in engine.sandbox.shell("kubectl -n eu exec sojourn-eu-0 -- sojourn status", 3)


@pytest.mark.usefixtures("session")
def test_controller_serves_a_pod_only_for_itself(engine: Engine) -> None:
    files = pod_files(engine, "eu", "sojourn-eu-1")
    (token,) = (content.decode() for name, content in files.items() if name.endswith("/token"))
    own = json.loads(ask_controller(engine, token, "certificate").body)
    assert own["key"] == engine.secret("eu", "sojourn-nodes")["sojourn-eu-1.key"]
    other = next(member["replica_id"] for member in engine.members() if member["name"] == "sojourn-eu-2")
    for step in ("hand_over", "remove"):
        assert "rejected" in json.loads(
            ask_controller(engine, token, {"membership": {step: {"replica_id": other}}}).body
        )
    assert ask_controller(engine, token, {"forwarder_grant": {"namespace": "shop"}}).status == 409
    assert ask_controller(engine, token, "nonsense").status == 400
    without_pod = engine.kubectl("eu", "create", "token", "sojourn").strip()
    for wrong in (without_pod, "invalid"):
        assert ask_controller(engine, wrong, "certificate").status == 403


@pytest.mark.usefixtures("session")
def test_new_keys_and_certificates_reach_a_running_pod(engine: Engine) -> None:
    pods = engine.pod_uids("eu")
    old_certificates = engine.secret("eu", "sojourn-nodes")
    keys = {name: engine.secret("eu", "sojourn-keys")[name] + "\n" for name in ("cluster.key", "disk.key")}
    engine.kubectl("eu", "patch", "secret", "sojourn-keys", f"--patch={json.dumps({'stringData': keys})}")
    upgrade(engine, "--set=tls.renewalId=1")
    renewed = engine.secret("eu", "sojourn-nodes")["sojourn-eu-0.crt"]
    assert renewed != old_certificates["sojourn-eu-0.crt"]
    expected = {f"keys/{name}": text for name, text in keys.items()} | {"certificates/sojourn-eu-0.crt": renewed}

    def has_new_files() -> bool:
        files = pod_files(engine, "eu", "sojourn-eu-0")
        return all(files[name].decode() == text for name, text in expected.items())

    wait_on_kubernetes("the pod has the new files", has_new_files, ignore=(OSError,))
    engine.wait_for_log("sojourn-eu-0", "reloaded the TLS certificates")
    assert engine.pod_uids("eu") == pods


@pytest.mark.usefixtures("session")
def test_scaling_needs_no_operator_key_in_the_pod(engine: Engine) -> None:
    upgrade(engine, "--set=replicas=4")
    engine.wait_for_nodes(4)
    assert_isolated(engine, "eu", 4)
    upgrade(engine, "--set=replicas=3")
    engine.wait_for_nodes(3)


def test_previous_tag_rolls_back(engine: Engine, session: str) -> None:
    upgrade(engine, "--set=image.tag=previous")
    engine.kubectl("eu", "exec", "sojourn-eu-0", "--", "sojourn", "session", "get", session)
    engine.sandbox.run("helm", "uninstall", "sojourn", "--namespace=eu")


def test_new_installation_is_isolated(engine: Engine) -> None:
    notes = engine.helm("install", "us", "--create-namespace", VALUES, "--set=region=us")
    assert f"exec {CONTROLLER} --" in notes and "Warning" not in notes
    assert_isolated(engine, "us")
    engine.sandbox.run("helm", "test", "sojourn", "--namespace=us")
