"""Operates the Kubernetes cluster in the sandbox."""

import base64
import json
import ssl
from functools import partial
from typing import Any

from tests.support import ROOT
from tests.support.polling import wait_until
from tests.support.sandbox import Sandbox

CHART = str(ROOT / "deploy/helm/sojourn")
TIMEOUT_S = 300

wait_on_kubernetes = partial(wait_until, timeout=TIMEOUT_S, interval=1)


class Engine:
    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox = sandbox

    def kubectl(self, namespace: str, *arguments: str, stdin: str = "") -> str:
        """Runs kubectl in a namespace."""
        return self.sandbox.run("kubectl", "--namespace", namespace, *arguments, stdin=stdin)

    def get(self, namespace: str, *arguments: str) -> Any:
        """Returns an object or a list from the Kubernetes API."""
        return json.loads(self.kubectl(namespace, "get", *arguments, "--output=json"))

    def helm(self, action: str, region: str, *arguments: str) -> None:
        """Installs or upgrades a region, and waits until it is ready."""
        self.sandbox.run(
            "helm", action, "sojourn", CHART, "--namespace", region, "--wait", f"--timeout={TIMEOUT_S}s", *arguments
        )

    def secret(self, namespace: str, name: str) -> dict[str, str]:
        """Returns the decoded entries of a Secret."""
        return {
            key: base64.b64decode(text).decode() for key, text in self.get(namespace, "secret", name)["data"].items()
        }

    def members(self) -> list[dict[str, Any]]:
        """Returns the members that have not been removed."""
        listed = json.loads(
            self.kubectl("us", "exec", "sojourn-us-0", "-c", "sojournd", "--", "sojourn", "members", "--json")
        )
        return [member for member in listed["members"] if member["state"] != "removed"]

    def pod_uids(self, region: str) -> set[str]:
        """Returns the UIDs of the region's node pods."""
        pods = self.get(region, "pods", "--selector=app.kubernetes.io/component=node")["items"]
        return {pod["metadata"]["uid"] for pod in pods}

    def wait_for_nodes(self, count: int) -> None:
        """Waits until eu has exactly this many ready pods, volumes and active members."""

        def has_converged() -> bool:
            status = self.get("eu", "statefulset", "sojourn-eu")["status"]
            if status["replicas"] != count or status.get("readyReplicas") != count:
                return False
            volumes = self.get("eu", "pvc", "--selector=sojourn/region=eu")["items"]
            states = [member["state"] for member in self.members() if member["region"] == "eu"]
            return len(volumes) == count and states == ["active"] * count

        wait_on_kubernetes(f"eu has {count} nodes", has_converged)

    def connect_to_redis(self, region: str, host: str) -> ssl.SSLSocket:
        """Opens a TLS connection that trusts only the CA certificate in the application's Secret."""
        return self.sandbox.connect_tls(host, 6379, self.secret(f"shop-{region}", "sojourn-client-shop")["ca.crt"])
