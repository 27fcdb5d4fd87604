"""Installs two regions with Helm, operates them under load, and checks every session. It runs in the sandbox."""

from __future__ import annotations

import base64
import json
import socket
import ssl
import subprocess
import sys
import time
import urllib.parse
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

from load import Load, Session, request

HERE = Path(__file__).resolve().parent
CHART = str(HERE.parents[2] / "deploy/helm/sojourn")
REGIONS = ("eu", "us")
TIMEOUT_S = 300
# The default requests of eight nodes do not fit on two cores.
COMMON_VALUES = "--set=image.repository=test.invalid/sojourn,image.tag=1,resources.requests.cpu=50m"
BACKUP_CLAIM = {
    "apiVersion": "v1",
    "kind": "PersistentVolumeClaim",
    "metadata": {"name": "backups"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}


class CheckError(Exception):
    """The deployment did not behave as documented."""


def check(condition: object, problem: str) -> None:
    """Fails the test unless the condition is true."""
    if not condition:
        raise CheckError(problem)


def run(*command: str, stdin: str = "") -> str:
    """Returns the output of a command that must succeed."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    check(done.returncode == 0, f"{' '.join(command)} failed: {done.stdout}{done.stderr}")
    return done.stdout


def kubectl(namespace: str, *arguments: str, stdin: str = "") -> str:
    """Runs kubectl in a namespace."""
    return run("kubectl", "--namespace", namespace, *arguments, stdin=stdin)


def get(namespace: str, *arguments: str) -> Any:
    """Returns an object or a list from the Kubernetes API."""
    return json.loads(kubectl(namespace, "get", *arguments, "--output=json"))


def helm(action: str, region: str, *arguments: str) -> None:
    """Installs or upgrades a region, and waits until it is ready."""
    run("helm", action, "sojourn", CHART, "--namespace", region, "--wait", f"--timeout={TIMEOUT_S}s", *arguments)


def until(what: str, condition: Callable[[], object]) -> None:
    """Polls until the condition is true."""
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        check(time.monotonic() < deadline, f"timed out waiting until {what}")
        time.sleep(1)


def secret(namespace: str, name: str) -> dict[str, str]:
    """Returns the decoded entries of a Secret."""
    return {key: base64.b64decode(text).decode() for key, text in get(namespace, "secret", name)["data"].items()}


def members() -> list[dict[str, Any]]:
    """Returns the members that have not been removed."""
    listed = json.loads(kubectl("us", "exec", "sojourn-us-0", "-c", "sojournd", "--", "sojourn", "members", "--json"))
    return [member for member in listed["members"] if member["state"] != "removed"]


def pod_uids(region: str) -> set[str]:
    """Returns the UIDs of the region's node pods."""
    pods = get(region, "pods", "--selector=app.kubernetes.io/component=node")["items"]
    return {pod["metadata"]["uid"] for pod in pods}


def wait_for_nodes(count: int) -> None:
    """Waits until eu has exactly this many ready pods, volumes and active members."""

    def has_converged() -> bool:
        status = get("eu", "statefulset", "sojourn-eu")["status"]
        if status["replicas"] != count or status.get("readyReplicas") != count:
            return False
        volumes = get("eu", "pvc", "--selector=sojourn/region=eu")["items"]
        states = [member["state"] for member in members() if member["region"] == "eu"]
        return len(volumes) == count and states == ["active"] * count

    until(f"eu has {count} nodes", has_converged)


def connect_to_redis(region: str, host: str) -> ssl.SSLSocket:
    """Opens a TLS connection that trusts only the CA certificate in the application's Secret."""
    context = ssl.create_default_context(cadata=secret(f"shop-{region}", "sojourn-client-shop")["ca.crt"])
    return context.wrap_socket(socket.create_connection((host, 6379), timeout=30), server_hostname=host)


def install() -> list[str]:
    """Follows the guide, and returns the addresses of the applications."""
    for namespace in (*REGIONS, *(f"shop-{region}" for region in REGIONS)):
        run("kubectl", "create", "namespace", namespace)
        run("kubectl", "label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")
    client = "--set=clients[0].name=shop,clients[0].namespace=shop-"
    helm("install", "eu", COMMON_VALUES, f"{client}eu", "--set=region=eu,otherRegions={us}")
    manifest = kubectl("eu", "get", "secret", "sojourn-join-us", "--template={{.data.manifest | base64decode}}")
    kubectl("us", "apply", "--server-side", "--filename=-", stdin=manifest)
    join = "join.secret=sojourn-join-us,join.seeds={sojourn-eu-0.sojourn-nodes.eu.svc.cluster.local:7001}"
    helm("install", "us", COMMON_VALUES, f"{client}us", f"--set=region=us,{join}")
    for region in REGIONS:
        kubectl(f"shop-{region}", "apply", f"--filename={HERE / 'application.yaml'}")
    for region in REGIONS:
        run("helm", "test", "sojourn", "--namespace", region)
        kubectl(f"shop-{region}", "wait", "pod/shop", "--for=condition=Ready", f"--timeout={TIMEOUT_S}s")
    zones = [member["zone"] for member in members()]
    check(zones == ["zone-a"] * 6, f"the zones are {zones}")
    return [get(f"shop-{region}", "pod", "shop")["status"]["podIP"] for region in REGIONS]


def check_root_key_is_confined() -> None:
    """The root key is in one Secret, which no node can read."""
    key = get("eu", "secret", "sojourn-ca")["data"]["tls.key"]
    secrets = get("eu", "secrets", "--all-namespaces")["items"]
    owners = [item["metadata"]["name"] for item in secrets if key in item["data"].values()]
    check(owners == ["sojourn-ca"], f"the root key is in {owners}")
    question = ["kubectl", "-n", "eu", "auth", "can-i", "get", "secret/sojourn-ca"]
    for account, expected in (("sojourn", "no"), ("sojourn-renew", "yes")):
        command = [*question, f"--as=system:serviceaccount:eu:{account}"]
        answer = subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()
        check(answer == expected, f"can the service account {account} read the root key? {answer}")


def rolling_upgrade() -> None:
    """Changes a setting, which replaces every pod and no key."""
    keys = [secret("eu", name) for name in ("sojourn-keys", "sojourn-ca", "sojourn-passwords")]
    old_pods = pod_uids("eu")
    helm("upgrade", "eu", "--reuse-values", "--set=config.telemetry.log_format=json")
    kubectl("eu", "rollout", "status", "statefulset/sojourn-eu", f"--timeout={TIMEOUT_S}s")
    check(not old_pods & pod_uids("eu"), "the upgrade did not replace every pod")
    kept = keys == [secret("eu", name) for name in ("sojourn-keys", "sojourn-ca", "sojourn-passwords")]
    check(kept, "the upgrade changed a key")


def deleted_pod() -> None:
    """Deletes the bootstrap node's pod. Meanwhile, the PodDisruptionBudget rejects an eviction."""
    old_pods = pod_uids("eu")
    kubectl("eu", "delete", "pod", "sojourn-eu-0", "--wait=false")
    until("the budget is used", lambda: get("eu", "pdb", "sojourn")["status"]["disruptionsAllowed"] == 0)
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "sojourn-eu-1"}}
    command = ["kubectl", "create", "--raw=/api/v1/namespaces/eu/pods/sojourn-eu-1/eviction", "--filename=-"]
    outcome = subprocess.run(command, input=json.dumps(eviction), capture_output=True, text=True, check=False)
    check("disruption budget" in outcome.stderr, f"the eviction was not rejected: {outcome.stderr}")
    until("the pod is replaced", lambda: pod_uids("eu") - old_pods)
    wait_for_nodes(3)


def scale_out() -> None:
    """Adds two nodes, without restarting the others."""
    old_pods = pod_uids("eu")
    helm("upgrade", "eu", "--reuse-values", "--set=replicas=5")
    wait_for_nodes(5)
    check(old_pods < pod_uids("eu"), "scaling out restarted a pod")


def scale_in() -> None:
    """Removes two nodes concurrently, by lowering the replica count."""
    helm("upgrade", "eu", "--reuse-values", "--set=replicas=3")
    wait_for_nodes(3)


def certificate_renewal() -> None:
    """Forces a renewal in the region with the intermediate CA. The running nodes present the new certificates."""
    old_pods = pod_uids("us")
    old_certificates = secret("us", "sojourn-nodes")
    helm("upgrade", "us", "--reuse-values", "--set=tls.renewalId=1")
    certificates = secret("us", "sojourn-nodes")

    def presents_new_certificate(pod: str) -> bool:
        with connect_to_redis("us", f"{pod}.sojourn-nodes.us.svc.cluster.local") as connection:
            presented = ssl.DER_cert_to_PEM_cert(connection.getpeercert(binary_form=True) or b"")
        return presented in certificates[f"{pod}.crt"] and presented not in old_certificates[f"{pod}.crt"]

    pods = [f"sojourn-us-{ordinal}" for ordinal in range(3)]
    until("all nodes present new certificates", lambda: all(map(presents_new_certificate, pods)))
    check(old_pods == pod_uids("us"), "the renewal restarted a pod")


def cron_jobs() -> None:
    """Runs the backup and the daily renewal once."""
    kubectl("us", "create", "--filename=-", stdin=json.dumps(BACKUP_CLAIM))
    backup = "--set=backup.enabled=true,backup.volume.persistentVolumeClaim.claimName=backups"
    helm("upgrade", "us", "--reuse-values", backup)
    expected_logs = {"backup": "saved the backup", "renew": "all Secrets are up to date"}
    for job in expected_logs:
        kubectl("us", "create", "job", job, f"--from=cronjob/sojourn-{job}")
    for job, expected in expected_logs.items():
        kubectl("us", "wait", f"job/{job}", "--for=condition=Complete", f"--timeout={TIMEOUT_S}s")
        log = kubectl("us", "logs", f"job/{job}")
        check(expected in log, f"the {job} job logged: {log}")


def find_wrong_sessions(region: str, application: str, sessions: list[Session]) -> list[str]:
    """Compares each session in a region, as the application and a Redis client see it, with the record."""
    problems = []
    with connect_to_redis(region, f"sojourn.{region}.svc.cluster.local") as connection:
        replies = connection.makefile("rb")

        def command(*words: str) -> bytes:
            encoded = "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
            connection.sendall(f"*{len(words)}\r\n{encoded}".encode())
            line = replies.readline()
            check(line[:1] in (b"+", b"$"), f"{words[0]} failed: {line!r}")
            return replies.read(int(line[1:]) + 2) if line[:1] == b"$" and line[1:2] != b"-" else b"{}"

        command("AUTH", secret(f"shop-{region}", "sojourn-client-shop")["redis-password"])
        for session in sessions:
            user = request(application, "GET", "/me", session.cookie)[0]
            if session.state == "logged out" and user != "nobody":
                problems.append(f"{region} serves a logged-out session")
            if session.state == "live":
                session_id = urllib.parse.unquote(session.cookie).partition("=s:")[2].partition(".")[0]
                visits = json.loads(command("GET", f"sess:{session_id}")).get("visits", 0)
                if user != session.user or visits < session.acknowledged_visits:
                    problems.append(f"{region} lost an acknowledged write")
    return problems


def main() -> None:
    """Runs all phases, and then checks the sessions."""
    started_at = time.monotonic()
    applications = install()
    check_root_key_is_confined()
    print(f"Installed and tested two regions in {time.monotonic() - started_at:.0f} s.")

    load = Load(applications)
    load.start()
    for phase in (rolling_upgrade, deleted_pod, scale_out, scale_in, certificate_renewal, cron_jobs):
        started_at = time.monotonic()
        load.phase = phase.__name__.replace("_", " ")
        phase()
        errors = Counter(error for name, error in load.failures if name == load.phase)
        requests = load.requests[load.phase]
        seconds = time.monotonic() - started_at
        print(f"{load.phase}: {seconds:.0f} s, {errors.total()} of {requests} requests failed", dict(errors) or "")
        check(errors.total() < requests / 10, "too many requests failed")
    load.stop()

    states = Counter(session.state for session in load.sessions)
    check(states["live"] and states["logged out"], f"the load created too few sessions: {states}")
    problems = list(load.violations)
    for region, application in zip(REGIONS, applications, strict=True):
        problems += find_wrong_sessions(region, application, load.sessions)
    check(not problems, str(Counter(problems)))
    print(f"Both regions have all {states['live']} live sessions, and none of {states['logged out']} logged-out ones.")


if __name__ == "__main__":
    try:
        main()
    except CheckError as failure:
        print(run("kubectl", "get", "pods,pvc", "--all-namespaces"))
        print(run("kubectl", "events", "--all-namespaces", "--types=Warning"))
        sys.exit(f"Failed: {failure}")
