"""Follows the guides from a default install through a lost majority to a restore from S3."""

import json
import re
from typing import Any

import pytest

from tests.engines.kubernetes.engine import (
    CONTROLLER,
    GRANTS,
    GUIDE,
    HERE,
    HOST_ADDRESS,
    TIMEOUT_S,
    Engine,
    wait_on_kubernetes,
)
from tests.support import node_package, tools
from tests.support.s3 import SEAWEEDFS, S3Server

RECOVERY_GUIDE = "docs/deploy/kubernetes-recovery.md"
# The timeouts allow for a busy test machine.
PRELUDE = """
import { Sojourn } from "sojourn-client";
const client = new Sojourn({ namespace: "shop", timeoutMs: 60_000, attemptTimeoutMs: 20_000 });
"""

pytestmark = pytest.mark.scenario


class Shop:
    """Runs the Node.js package in a pod, and remembers what each session must return."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.expected: dict[str, str] = {}

    def evaluate(self, expression: str) -> Any:
        script = f"{PRELUDE} console.log(JSON.stringify(await {expression}));"
        return json.loads(
            self.engine.kubectl("shop", "exec", "client", "--", "node", "--input-type=module", "-e", script)
        )

    def log_in(self, users: list[str]) -> None:
        login = 'async (user) => (await client.login(user, { consistency: "all" })).id'
        self.expected |= zip(self.evaluate(f"Promise.all({users}.map({login}))"), users, strict=True)

    def log_out(self, user: str, *, globally: bool = False) -> None:
        (session,) = (session for session, owner in self.expected.items() if owner == user)
        call = f"endAllSessions({user!r}" if globally else f"revoke({session!r}"
        self.evaluate(f'client.{call}, {{ wait: "all" }})')
        self.expected[session] = "SESSION_REVOKED"

    def read_sessions(self) -> list[str]:
        read = "(id) => client.get(id).then((session) => session.login.principal, (error) => error.reason)"
        return list(self.evaluate(f"Promise.all({list(self.expected)}.map({read}))"))

    def check(self) -> None:
        results = self.read_sessions()
        assert results == list(self.expected.values())
        revoked = results.count("SESSION_REVOKED")
        print(f" The Node.js package read {len(results) - revoked} live sessions, and {revoked} revoked ones.")


@pytest.fixture(scope="module")
def shop(engine, directory):
    application = directory / "application"
    application.mkdir()
    tools.npm_install(application, node_package.pack(node_package.copy_sources(directory / "checkout")))
    engine.sandbox.run(HERE / "import-express", application / "node_modules")
    return Shop(engine)


@pytest.fixture(scope="module")
def s3(engine, directory):
    # Install it first, because the sandbox has no route out.
    tools.conda(SEAWEEDFS)
    with S3Server(directory / "s3", HOST_ADDRESS) as server:
        engine.sandbox.in_network(server.start)
        variables = "".join(f"{name}={value}\n" for name, value in server.environment().items())
        (engine.sandbox.home / "s3.env").write_text(variables)
        yield server


def test_default_install_serves_http_with_a_first_key(engine: Engine) -> None:
    assert "https://sojourn.eu.svc.cluster.local:7301" in engine.follow(GUIDE, "Install")
    assert "serves the HTTP API" in engine.kubectl("eu", "logs", "sojourn-test", "-c", "http")
    assert engine.create_session(engine.follow(GUIDE, "API keys")).status == 200
    assert engine.create_session("wrong").status == 401


def test_node_package_reaches_the_service(engine: Engine, shop: Shop) -> None:
    pods = engine.pod_uids("eu")
    engine.sandbox.run("kubectl", "create", "namespace", "shop")
    engine.follow(GUIDE, "Connect an application")
    engine.kubectl("shop", "apply", f"--filename={HERE / 'node-client.yaml'}")
    engine.kubectl("shop", "wait", "pod/client", "--for=condition=Ready", f"--timeout={TIMEOUT_S}s")
    engine.wait_for_key(engine.secret("shop", "sojourn-client-shop")["api-key"], 200)
    shop.log_in([f"user-{number}" for number in range(40)])
    shop.log_out("user-0")
    shop.log_out("user-1", globally=True)
    shop.check()
    assert engine.pod_uids("eu") == pods


def test_invalid_values_fail_the_upgrade_and_harm_no_pod(engine: Engine, shop: Shop) -> None:
    grants = engine.sandbox.home / "grants.toml"
    grants.write_text(GRANTS)
    engine.follow(GUIDE, "Grants and settings")
    pods = engine.pod_uids("eu")
    settings = engine.get("eu", "configmap", "sojourn")["data"]
    grants.write_text(GRANTS.replace('"app"', '"ap"'))
    assert "invalid grants" in engine.follow(GUIDE, "Grants and settings", status=1)
    for value, expected in (("api.calls_mx=1", "calls_mx"), ("tls.crl_file=/no.crl", "/no.crl")):
        assert expected in engine.helm("upgrade", "eu", "--reuse-values", f"--set=config.{value}", status=1)
    assert engine.pod_uids("eu") == pods
    assert engine.get("eu", "configmap", "sojourn")["data"] == settings
    engine.kubectl("eu", "delete", "pod", "sojourn-eu-1")
    engine.wait_for_nodes(3)
    shop.check()


def test_recovery_is_rejected_with_a_majority(engine: Engine) -> None:
    assert "no recovery is needed: 3 of 3" in engine.follow(RECOVERY_GUIDE, "Recover the majority", status=1)
    assert "restarting to recover" not in engine.kubectl("eu", "logs", "sojourn-eu-2")


def test_two_of_three_volumes_are_lost_and_recovered(engine: Engine, shop: Shop) -> None:
    engine.follow(RECOVERY_GUIDE, "Delete lost volumes")
    for pod in ("sojourn-eu-0", "sojourn-eu-1"):
        engine.wait_for_log(pod, "cannot join the cluster yet")
    pods = engine.pod_uids("eu")
    report = engine.follow(RECOVERY_GUIDE, "Recover the majority")
    print(report)
    assert "Nodes removed: sojourn-eu-0, sojourn-eu-1" in report
    engine.wait_for_nodes(3)
    assert engine.pod_uids("eu") == pods
    assert "restarting to recover" in engine.kubectl("eu", "logs", "sojourn-eu-2")
    shop.log_in(["after-recovery"])
    shop.check()
    wait_on_kubernetes("all nodes vote", lambda: all(member["voter"] for member in engine.members()))
    assert "no recovery is needed: 3 of 3" in engine.follow(RECOVERY_GUIDE, "Recover the majority", status=1)


def test_recovery_on_a_survivor_that_has_restarted(engine: Engine, shop: Shop) -> None:
    """The survivor is one of the nodes that the previous recovery refilled."""
    swap = {"eu-0": "eu-2", "eu-2": "eu-0"}
    engine.follow(RECOVERY_GUIDE, "Delete lost volumes", {"eu-0": "eu-2"})
    engine.kubectl("eu", "delete", "pod", "sojourn-eu-0")
    engine.wait_for_log("sojourn-eu-0", "INFO")
    incomplete = engine.follow(RECOVERY_GUIDE, "Recover the majority", swap | {",sojourn-eu-1": ""}, status=1)
    assert "sojourn-eu-1 did not respond" in incomplete
    engine.follow(RECOVERY_GUIDE, "Recover the majority", swap)
    engine.wait_for_nodes(3)
    wait_on_kubernetes("all nodes vote", lambda: all(member["voter"] for member in engine.members()))
    shop.check()


def test_one_lost_volume_is_replaced(engine: Engine, shop: Shop) -> None:
    engine.follow(RECOVERY_GUIDE, "Delete lost volumes", {" pvc/data-sojourn-eu-1 pod/sojourn-eu-1": ""})
    assert "no recovery is needed: 2 of 3" in engine.follow(RECOVERY_GUIDE, "Recover the majority", status=1)
    engine.follow(RECOVERY_GUIDE, "Replace a node")
    engine.wait_for_nodes(3)
    shop.check()


def test_backups_have_retention(engine: Engine, shop: Shop, s3: S3Server) -> None:
    # The schedule is a leap day, so that the CronJob adds no further backup.
    values = f"backup.keep=2,backup.s3.endpoint={s3.url},backup.schedule='0 0 29 2 *'"
    engine.follow(RECOVERY_GUIDE, "Back up to S3", {"backup.keep=14": values})
    first_key = engine.follow(GUIDE, "API keys")
    engine.kubectl("eu", "exec", CONTROLLER, "--", "sojourn", "api-key", "revoke", first_key.split("_")[1])
    # The last user is logged in according to one retained backup, and logged out according to the other.
    for user in ("user-2", "user-3", "user-4"):
        shop.log_out(user)
        assert "saved the backup" in engine.follow(RECOVERY_GUIDE, "Back up now")
    keys = engine.sandbox.in_network(lambda: s3.keys("sojourn/eu/"))
    assert sum(key.endswith("/manifest.json") for key in keys) == 2


def test_destroyed_cluster_is_restored(engine: Engine, shop: Shop) -> None:
    engine.follow(RECOVERY_GUIDE, "Save the keys")
    engine.sandbox.run("kubectl", "delete", "namespace", "eu")
    engine.sandbox.run("kubectl", "create", "namespace", "eu")
    assert "restore the saved keys first" in engine.follow(RECOVERY_GUIDE, "Restore a backup", status=1)
    assert engine.get("eu", "pvc")["items"] == []

    engine.follow(RECOVERY_GUIDE, "Restore the keys", {"kubectl create namespace eu\n": ""})
    report = engine.follow(RECOVERY_GUIDE, "Restore a backup")
    print(report.partition("NOTES:")[0])
    (cutoff,) = re.findall("includes logouts up to .*", report)
    assert "or earlier" not in cutoff, "with grants, the backup lacks its cutoff times"
    # The application's pod still has the API key and the CA of the destroyed cluster.
    shop.check()
    assert len(shop.evaluate('client.listSessions("user-5")')) == 1


def test_restore_runs_once_per_id_and_undoes_no_logout(engine: Engine, shop: Shop) -> None:
    shop.log_out("user-5")
    shop.log_out("user-6", globally=True)
    assert "includes logouts" not in engine.follow(RECOVERY_GUIDE, "Restore a backup")
    assert "includes logouts" in engine.follow(RECOVERY_GUIDE, "Restore a backup", {"id=1": "id=2"})
    shop.check()


def test_revoked_key_stays_revoked_although_its_secret_was_restored(engine: Engine) -> None:
    assert engine.create_session(engine.follow(GUIDE, "API keys")).status == 401
