"""Adds a forwarder to a region, as the guide does."""

from tests.engines.forwarding import EXAMPLE_URL, GUIDE, SandboxWebhook
from tests.engines.kubernetes.engine import CONTROLLER, HOST_ADDRESS, IMAGE, TIMEOUT_S
from tests.engines.kubernetes.pod_secrets import readable_secrets

POD = "sojourn-forward-logouts-0"


def test_forwarder_delivers_logouts_and_resumes(engine, sandbox, stack, tmp_path):
    def change(*values: str, wait: str = "watcher") -> None:
        options = [f"--set=forwarders.logouts.{value}" for value in values]
        engine.helm("upgrade", "eu", "--reuse-values", *options, f"--wait={wait}")

    def stop() -> None:
        change("enabled=false")
        engine.kubectl("eu", "wait", f"pod/{POD}", "--for=delete", f"--timeout={TIMEOUT_S}s")

    def start_after_a_typo() -> None:
        change("enabled=true", f"to={webhook.url}-typo", wait="hookOnly")
        engine.wait_for_log(POD, "404 Not Found")
        change(f"to={webhook.url}")

    sandbox.run("kubectl", "create", "namespace", "eu")
    sandbox.run("kubectl", "label", "namespace", "eu", "pod-security.kubernetes.io/enforce=restricted")
    engine.helm("install", "eu", f"--set=image.repository={IMAGE},region=eu")
    nodes = engine.pod_uids("eu")
    webhook = stack.enter_context(SandboxWebhook(sandbox, tmp_path, HOST_ADDRESS))
    engine.follow(GUIDE, "Kubernetes", {EXAMPLE_URL: webhook.url})
    webhook.check_forwarder(
        lambda command: sandbox.shell(f"kubectl -n eu exec {CONTROLLER} -- sojourn {command}"), stop, start_after_a_typo
    )
    create = f"kubectl -n eu exec {POD} -- sojourn session create --namespace shop --json"
    assert "NOT_GRANTED" in sandbox.shell(create, status=None)
    assert engine.secret("eu", "sojourn-forward-logouts").keys() == {"ca.crt", "tls.crt", "tls.key"}
    assert readable_secrets(engine, "eu", POD) == {"sojourn-forward-logouts/tls.key", "logouts/secret"}
    assert engine.pod_uids("eu") == nodes
