"""`doctor` and the metrics report nodes whose security settings differ, and files that fail to reload."""

import json
import re
import shutil
import signal
from contextlib import contextmanager

import pytest

from tests.access import pki
from tests.support import ROOT
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import run
from tests.support.web import fetch

pytestmark = pytest.mark.scenario

OPERATOR = "[[grant]]\nclient = 'operator'\nroles = ['operate']\n"
SHOP = "[[grant]]\nclient = 'shop'\nnamespaces = {}\nroles = {}\n"
LOGIN_RULE = "{starts_with = 'login:', after_delete = 'never'}"
CART_RULE = "{starts_with = 'cart:', json = true}"
GATEWAY = "[{name = 'shop', namespace = 'shop', cookie = 'sid', cookie_format = 'plain'}]"
FILES = {
    "access.api_keys_file": "api-keys.toml",
    "access.grants_file": "grants.toml",
    "api.console_password_file": "console.password",
    "api.token_clients.gateway": "gateway.password",
    "redis.password_file": "redis.password",
    "redis.users.shop": "shop.password",
    "tls.crl_file": "crl.pem",
}
PASSWORD_FILES = [name for name in FILES.values() if name.endswith(".password")]


def configure(node, settings):
    lines = [line for line in node.config.read_text().splitlines() if line.split(" = ")[0] not in settings]
    node.config.write_text("\n".join([*lines, *(f"{key} = {value}" for key, value in settings.items())]))


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    """Each region has its own passwords, and eu-2 expresses the same settings differently."""
    with Cluster(binaries, directory, eu=2, us=1) as cluster:
        cluster.configure(f"membership.partition_count = 8\nhttp.gateway = {GATEWAY}\n")
        for node in cluster.nodes:
            paths = {key: f"'{node.directory / name}'" for key, name in {**FILES, "audit.file": "audit"}.items()}
            configure(node, {**paths, "redis.prefix": f"[{LOGIN_RULE}, {CART_RULE}]"})
            shutil.copy(cluster.data / "api-keys.toml", node.directory)
            (node.directory / "grants.toml").write_text(OPERATOR + SHOP.format(["a", "b"], ["app"]))
            (node.directory / "crl.pem").write_text(pki.crl(cluster))
            for name in PASSWORD_FILES:
                (node.directory / name).write_text(f"the secret of {node.region}")
        second = cluster.nodes[1]
        configure(second, {"redis.prefix": f"[{CART_RULE}, {LOGIN_RULE}]"})
        grants = SHOP.format(["b"], ["read", "app"]) + "# A comment\n" + OPERATOR + SHOP.format(["a"], ["app"])
        (second.directory / "grants.toml").write_text(grants)
        (second.directory / "redis.password").write_text("the secret of eu\r\n")
        authority = cluster.data / "authority"
        renewed = run("openssl", "x509", "-in", authority / "ca.pem", "-key", authority / "ca.key", "-days", "99")
        (second.directory / "tls/ca.pem").write_text(renewed)
        for node in cluster.nodes:
            node.start(binaries)
        cluster.settle()
        yield cluster


def wait_for_findings(cluster, cause, expected):
    """`expected` maps each setting to the nodes that `doctor` names. It may report no other setting."""

    def matches():
        output = run(*cluster.command, "doctor", "--json", status=None)
        found = {
            (it["cause"], it["problem"].removeprefix("cannot reload ").split()[0].rstrip(":")): it["about"]
            for it in json.loads(output)
            if it["cause"] in ("settings_differ", "reload_failed")
        }
        assert found == {(cause, setting): nodes for setting, nodes in expected.items()}
        return True

    wait_until("doctor reports exactly these settings", matches, interval=0.2, ignore=(AssertionError,))


def series(node, metric):
    page = fetch(node.operations_port, "/metrics").body.decode()
    return {tuple(re.findall('"(.*?)"', line)) for line in page.splitlines() if line.startswith(metric)}


@contextmanager
def replaced_files(node, contents):
    def install(files):
        for name, text in files.items():
            (node.directory / name).write_text(text)
        node.process.send_signal(signal.SIGHUP)

    originals = {name: (node.directory / name).read_text() for name in contents}
    install(contents)
    yield
    install(originals)


def restart(node, settings):
    node.stop()
    configure(node, settings)
    node.start(node.binaries)
    node.wait_until_ready()


def test_only_a_real_difference_is_reported_and_other_regions_see_it(cluster):
    with replaced_files(cluster.node_in("us"), {"grants.toml": OPERATOR}):
        wait_for_findings(cluster, "settings_differ", {"access.grants_file": "us-1"})
        expected = {("access.grants_file", "us-1")}
        wait_until(
            "every node's metric names us-1",
            lambda: all(series(node, "sojourn_setting_differs") == expected for node in cluster.nodes),
        )
        report = run(*cluster.command, "doctor", status=1)
        assert "us-1: access.grants_file differs between nodes (eu-1, eu-2 ≠ us-1)" in report
    wait_for_findings(cluster, "settings_differ", {})


def test_failed_reloads_are_reported_until_repaired(cluster):
    node = cluster.nodes[1]
    settings = {key.removesuffix(".crl_file") for key in FILES}
    with replaced_files(node, dict.fromkeys(FILES.values(), "hunter2")):
        wait_for_findings(cluster, "reload_failed", dict.fromkeys(settings, "eu-2"))
        node.process.send_signal(signal.SIGHUP)
        assert "hunter2" not in run(*cluster.command, "doctor", status=1)
        assert series(node, "sojourn_reload_failed") == {(setting,) for setting in settings}
    wait_for_findings(cluster, "reload_failed", {})
    assert not series(node, "sojourn_reload_failed")


def test_every_documented_setting_is_compared_in_its_scope(cluster, tmp_path):
    node = cluster.nodes[1]
    original = node.config.read_text()
    (tmp_path / "id.key").write_text("ab" * 32)
    issuer = f"http://127.0.0.1:{cluster.nodes[0].operations_port}"
    settings = {
        "api.adopted_ids_allowed": "true",
        "api.health_tls": "true",
        "api.metrics_need_login": "true",
        "api.token_algorithm": "'ES256'",
        "api.token_issuer": "'other'",
        "audit.on_failure": "'refuse'",
        "http.gateway": GATEWAY.replace("plain", "django"),
        "http.oidc_provider": f"[{{name = 'sso', issuer = '{issuer}', client_id = 'a', namespace = 'a'}}]",
        "keys.id_key_file": f"'{tmp_path}/id.key'",
        "keys.other_id_key_files": f"['{node.directory}/cluster.key']",
        "redis.namespace": "'other'",
        "redis.prefix": f"[{CART_RULE}]",
        "redis.tls": "true",
        **{f"session.{kind}_timeout_ms_{end}": "'7h'" for kind in ("idle", "absolute") for end in ("default", "max")},
    }
    files = {
        "api-keys.toml": "",
        "grants.toml": OPERATOR,
        "crl.pem": pki.crl(cluster, cluster.data / "clients/application/client.pem"),
        "tls/ca.pem": (node.directory / "tls/ca.pem").read_text() + pki.self_sign(tmp_path / "ca", "ca").read_text(),
        **dict.fromkeys(PASSWORD_FILES, "another password"),
    }
    expected = {}
    for row in (ROOT / "docs/operate/monitoring.md").read_text().splitlines():
        if scope := re.match(r"\| (Cluster|Region) \|", row):
            # Neither of a region's two values is more common, so both nodes are named.
            expected |= dict.fromkeys(re.findall("`(.*?)`", row), "eu-2" if scope[1] == "Cluster" else "eu-1, eu-2")
    # It would hide audit.on_failure, so the next test covers it.
    del expected["audit.file"]
    # A rotation cannot be undone, so the suite `keys` covers it.
    del expected["keys.cluster_key_file"]
    node.stop()
    configure(node, settings)
    node.start(node.binaries)
    wait_for_findings(cluster, "settings_differ", {key: expected[key] for key in settings})
    with replaced_files(node, files):
        wait_for_findings(cluster, "settings_differ", expected)
    node.config.write_text(original)


def test_disabled_ports_and_declared_differences_are_not_reported(cluster):
    _, second, remote = cluster.nodes
    restart(second, {"redis.listen": "''", "redis.prefix": "[]", "http.listen": "''", "http.gateway": "[]"})
    (remote.directory / "api-keys.toml").write_text("")
    declared = {"access.api_keys_are_regional": "true", "access.settings_allowed_to_differ": "['http.gateway']"}
    restart(remote, {**declared, "http.gateway": "[]", "audit.file": "''"})
    # This finding shows that all three nodes have been compared.
    wait_for_findings(cluster, "settings_differ", {"audit.file": "us-1"})
    remote.stop()
    wait_until("the stopped node is forgotten", lambda: not series(second, "sojourn_setting_differs"))
