"""Commands that end sessions or drop settings: at a terminal, as a dry run, and in a script."""

import json
import shlex
import signal
import subprocess
from pathlib import Path

import pytest

from tests.support.cluster import Cluster
from tests.support.polling import DEADLINE_S, wait_until
from tests.support.processes import run, run_combined, running
from tests.support.pseudo_terminal import PseudoTerminal

SMALL = "membership.partition_count = 16\n"
CTRL_C = "\x03"
CTRL_D = "\x04"


@pytest.fixture(scope="module")
def cluster(binaries, directory):
    with Cluster(binaries, directory, eu=1, us=1) as started:
        started.start(SMALL, with_wan=True)
        # Plans are approximate until eu has heard how far it lags behind us.
        wait_until("eu knows its lag", lambda: "unreachable" not in script(started, "namespace logout shop --dry-run"))
        yield started


def log_in(cluster, namespace, *users, region="eu"):
    for user in users:
        cluster.call(region, "Create", namespace=namespace, changes={"setAuth": {"principal": user, "level": 1}})


def result(cluster, line, region="eu"):
    return json.loads(cluster.cli(*shlex.split(line), "--json", f"--region={region}"))


def script(cluster, line):
    return run_combined(*cluster.command, *shlex.split(line), "--region=eu")


def live(cluster, namespace, region="eu"):
    listed = result(cluster, "namespace list", region)["namespaces"]
    return sum(it["live_sessions"] for it in listed if it["namespace"] == namespace)


def settings(cluster, namespace):
    policy = result(cluster, f"policy show {namespace}")
    return {name: value for name, value in (policy["settings"] | {"claims": policy["token_claims"]}).items() if value}


def terminal(cluster, line):
    return PseudoTerminal(*cluster.command, *shlex.split(line), "--region=eu")


def answer(cluster, line, keys):
    """Returns what the command showed before it asked."""
    with terminal(cluster, line) as it:
        assert it.asks(), it.screen
        shown = it.screen
        assert it.finish(keys) == (0 if keys == "y\n" else 1), it.screen
        return shown


def runs_unasked(cluster, line):
    with terminal(cluster, line) as it:
        return not it.asks() and it.finish() == 0


def test_namespace_logout_names_the_context_and_needs_a_yes(cluster, tmp_path):
    log_in(cluster, "shop", "ada", "ada", "bob")
    env = {"XDG_CONFIG_HOME": tmp_path}
    run(*cluster.command, "context", "add", "prod", env=env)
    sojourn = [cluster.binaries / "sojourn", "--context=prod", "namespace", "logout", "shop", "--region=eu"]
    for keys, status in [("n\n", 1), ("\n", 1), (CTRL_D, 1), (CTRL_C, signal.SIGINT), ("yes\n", 0)]:
        assert live(cluster, "shop") == 3
        with PseudoTerminal(*sojourn, env=env) as it:
            assert it.asks()
            assert f"sojourn-data (context prod) at 127.0.0.1:{cluster.nodes[0].grpc_port}\n" in it.screen
            assert "Sessions: 3 will end" in it.screen
            assert it.finish(keys) == status, it.screen
    assert live(cluster, "shop") == 0


def test_yes_and_scripts_skip_the_question(cluster):
    log_in(cluster, "blog", "ada")
    assert runs_unasked(cluster, "namespace logout blog --yes")
    assert live(cluster, "blog") == 0
    log_in(cluster, "blog", "ada")
    printed = script(cluster, "namespace logout blog")
    assert printed.startswith("revoked all sessions in namespace blog\n") and "warning" not in printed
    assert live(cluster, "blog") == 0
    # Nobody would see a question in a redirected standard error.
    with PseudoTerminal("sh", "-c", '"$@" 2>/dev/null', "-", *cluster.command, "namespace", "logout", "blog") as it:
        assert not it.asks() and it.finish() == 0


def test_every_command_can_be_previewed_and_declined(cluster, tmp_path):
    key = f"--key-file={tmp_path}/key"
    log_in(cluster, "bank", *["robot"] * 11, "ada")
    script(cluster, "policy set bank --idle 1h")
    cluster.cli("namespace", "key", "-o", f"{tmp_path}/key")
    script(cluster, f"backup {tmp_path}/backups {key}")
    script(cluster, f"namespace export bank -o {tmp_path}/bank {key}")
    script(cluster, "policy set bank --idle 3h --attributes-max 9")
    script(cluster, "access set teller --grant app:bank,read:shop")
    script(cluster, "redis-rule set bank: --after-delete never --listed true")
    views = ["namespace list", "policy list", "access list", "redis-rule list"]
    before = [result(cluster, view) for view in views]
    expected = {
        "namespace logout bank": "12 will end",
        "principal logout robot --namespace bank": "11 will end",
        "principal erase ada --namespace bank": "1 will end",
        "policy set bank --idle 2h": "attributes_max: 9 -> (removed)",
        "policy set bank --keep --sessions-max 4": "about 7 will end",
        "access set teller --grant app:bank": "grants: app:bank, read:shop -> app:bank",
        "access revoke teller": "-> (removed)",
        "access reset teller": "-> (grants file)",
        "redis-rule set bank: --listed false": "after_delete: never -> (removed)",
        "redis-rule remove bank:": "listed: true -> (removed)",
        f"namespace import {tmp_path}/bank {key}": "up to 12 may end",
        f"restore {tmp_path}/backups {key}": "bank idle_timeout: 3 h -> 60 min",
    }
    for line, text in expected.items():
        shown = answer(cluster, line, "n\n").replace("read:shop, app:bank", "app:bank, read:shop")
        assert text in shown and "Cluster:  sojourn-data" in shown, shown
        preview = result(cluster, f"{line} --dry-run")
        assert preview["made"] is False and preview["plan"]["action"] in shown
    assert "12 will end" in script(cluster, "namespace logout bank --dry-run")
    assert [result(cluster, view) for view in views] == before
    answer(cluster, "principal erase ada --namespace bank", "y\n")
    assert live(cluster, "bank") == 11


def test_harmless_changes_do_not_ask(cluster):
    log_in(cluster, "wiki", "ada", "bob")
    for line in [
        "policy set wiki --idle 1h",
        "policy set wiki --keep --sessions-max 1",
        "principal logout ada --namespace wiki",
        "redis-rule set wiki: --listed true",
    ]:
        assert runs_unasked(cluster, line), line


def test_policy_set_announces_what_it_drops_and_can_keep_it(cluster):
    script(cluster, "policy set mail --idle 1h --sessions-max 3 --refuse --token-claims plan")
    before = settings(cluster, "mail")
    assert "warning" not in script(cluster, "policy set mail --preset aal3 --keep")
    aal3 = {"idle_timeout_ms": "900000", "absolute_timeout_ms": "43200000"}
    assert settings(cluster, "mail") == before | aal3
    assert result(cluster, "policy set mail --unset refuse")["removed_settings"] == ["refuse_beyond_sessions_max=true"]
    dropped = "other settings: absolute_timeout=12 h, sessions_max=3, token_claims=plan; pass --keep"
    assert dropped in script(cluster, "policy set mail --idle 2h")
    assert settings(cluster, "mail") == {"idle_timeout_ms": "7200000"}


def test_a_change_during_the_question_is_not_overwritten(cluster):
    script(cluster, "policy set race --idle 1h")
    with terminal(cluster, "policy set race --unset idle") as it:
        assert it.asks()
        script(cluster, "policy set race --keep --attributes-max 5")
        assert it.finish("y\n") == 1 and "has changed since the preview" in it.screen
    assert settings(cluster, "race") == {"idle_timeout_ms": "3600000", "attributes_max": "5"}


def test_tightened_timeout_ends_the_sessions_that_it_counted(cluster):
    log_in(cluster, "kiosk", "ada", "bob")
    line = "policy set kiosk --absolute 1s --tighten-at-once"
    counted = {"precision": "about", "count": 2}
    wait_until("both are too old", lambda: result(cluster, f"{line} --dry-run")["plan"]["sessions"] == counted)
    shown = answer(cluster, "policy set kiosk --absolute 1h --tighten-at-once", "n\n")
    assert "none will end" in shown and "shorter timeouts also apply" in shown
    assert live(cluster, "kiosk") == 2
    answer(cluster, line, "y\n")
    assert live(cluster, "kiosk") == 0


def test_a_mistyped_name_gets_a_suggestion_every_time(cluster):
    log_in(cluster, "store", "ada")
    for line in ["namespace logout", "principal logout ada --namespace", "principal erase ada --namespace"]:
        assert 'knows no namespace "stroe"; did you mean "store"?' in script(cluster, f"{line} stroe")
        assert 'did you mean "store"?' in answer(cluster, f"{line} stroe", "n\n")
        typo = result(cluster, f"{line} stroe")
        assert (typo["namespace_unknown"], typo["similar_namespace"]) == (True, "store")
    assert 'did you mean "store"?' in answer(cluster, "policy set stroe --idle 1h", "n\n")
    assert not result(cluster, "principal erase nobody --namespace store")["namespace_unknown"]
    script(cluster, "access set clerk --grant app:store")
    assert 'did you mean "clerk"?' in script(cluster, "access revoke clrek")
    script(cluster, "redis-rule set store: --listed true")
    assert 'did you mean "store:"?' in script(cluster, "redis-rule remove store")


def test_each_command_needs_only_its_own_role(cluster):
    log_in(cluster, "vault", "ada", "ada")
    script(cluster, "policy set vault --idle 1h")

    def as_client(name, line):
        files = cluster.data / "clients" / name
        credentials = ["--ca", files / "ca.pem", "--cert", files / "client.pem", "--key", files / "client.key"]
        return json.loads(run(*cluster.command[:3], *credentials, *line.split(), "--json", "--region=eu"))

    for role in ("admin", "app"):
        run(cluster.binaries / "sojourn", "prepare", cluster.data, "--client", role)
        script(cluster, f"access set {role} --grant {role}:vault")
    for role, line, count in [
        ("admin", "namespace logout vault", 2),
        ("admin", "policy set vault --sessions-max 1", 1),
        ("app", "principal erase ada --namespace vault", 2),
    ]:
        assert as_client(role, f"{line} --dry-run")["plan"]["sessions"]["count"] == count
    # The preview of a policy reveals more than a count.
    denied = as_client("app", "policy set vault --sessions-max 1 --dry-run")["plan"]
    assert denied["sessions"] == {"precision": "unknown"} and "admin" in denied["warnings"][0]
    assert as_client("admin", "policy set vault --keep --attributes-max 5")["settings"]["idle_timeout_ms"] == "3600000"


def test_logout_applies_to_a_namespace_across_a_network_partition(cluster):
    with cluster.wan.partitioned():
        log_in(cluster, "overseas", "ada", region="us")

        def admits_the_gap():
            plan = result(cluster, "namespace logout overseas --dry-run")["plan"]
            warnings = " ".join(plan["warnings"])
            return plan["sessions"] == {"precision": "unknown"} and "region us has been unreachable" in warnings

        wait_until("the plan warns about us", admits_the_gap, interval=1)
        assert "knows no namespace" in answer(cluster, "namespace logout overseas", "y\n")
    wait_until("the logout reaches us", lambda: live(cluster, "overseas", "us") == 0, interval=0.2)


def test_previous_release_gives_an_upper_bound_for_a_policy(binaries, old_binaries, tmp_path):
    with Cluster(old_binaries, tmp_path, eu=1) as old:
        old.start(SMALL)
        old.command[0] = binaries / "sojourn"
        log_in(old, "shop", "ada", "ada", "bob")
        assert "up to 3 may end" in answer(old, "policy set shop --sessions-max 2", "y\n")
        assert "sessions_max=2; pass --keep" in script(old, "policy set shop --idle 2h")
        assert 'did you mean "shop"?' in script(old, "namespace logout shpo")
        assert "3 will end" in answer(old, "namespace logout shop", "y\n")
        assert live(old, "shop") == 0


def test_ctrl_c_stops_a_drain_that_waits_for_a_response(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=4)).start(SMALL)
    stack.enter_context(cluster.nodes[3].frozen())
    drain = stack.enter_context(running(*cluster.command, "node", "drain", "eu-2", "--yes", stderr=subprocess.PIPE))
    assert any("eu-4, which is unreachable" in line for line in drain.stderr)

    def bytes_written():
        return int(Path(f"/proc/{drain.pid}/io").read_text().split("wchar:")[1].split()[0])

    before = bytes_written()
    wait_until("the next poll has sent its requests", lambda: bytes_written() > before + 100)
    drain.send_signal(signal.SIGINT)
    assert drain.wait(DEADLINE_S) == 5
