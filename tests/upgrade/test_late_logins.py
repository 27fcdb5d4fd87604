"""Global logouts of sessions that were stored before Sojourn could read their user."""

import json
import time

import pytest

from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import run_combined
from tests.support.redis_server import running_redis

NO_USERS = '[[redis.prefix]]\nstarts_with = "sess:"\nprincipal = ""\n'
# Twice the default of `engine.clock_offset_max_ms`. A logout this shortly before a key's creation still ends it.
CLOCK_SPREAD_S = 1
USERS = ("earlier", "before", "during", "after", "never")
# Enough for every node to own some.
KEYS_PER_USER = 12


def keys(user):
    return [f"sess:{user}{number}".ljust(37, "x") for number in range(KEYS_PER_USER)]


def save(node, user):
    """Saves half of the user's sessions, and only refreshes the others, as Express does for a read-only request."""
    with node.connect() as client:
        for number, key in enumerate(keys(user)):
            if number % 2 and client("EXISTS", key):
                assert client("EXPIRE", key, 3600) == 1
            else:
                client("SET", key, json.dumps({"userId": user}), "EX", 3600)


def count_sessions(node):
    with node.connect() as client:
        return {user: client("EXISTS", *keys(user)) for user in USERS}


@pytest.mark.parametrize("change", ["rule", "upgrade"])
def test_next_save_does_not_undo_a_global_logout(change, binaries, pytestconfig, stack, tmp_path):
    def log_out(user):
        cluster.cli("principal", "logout", user, "--namespace", "redis", "--wait", "all")

    def switch(node):
        node.stop()
        node.config.write_text(node.config.read_text().replace(NO_USERS, ""))
        node.start(binaries)
        node.wait_until_ready()
        cluster.settle()

    def has_applied_logouts():
        for user in USERS:
            save(first, user)
        return count_sessions(first) == expected

    initial_binaries = binaries if change == "rule" else pytestconfig.option.old_binaries
    if not initial_binaries:
        pytest.skip("needs --old-binaries")
    cluster = stack.enter_context(Cluster(initial_binaries, tmp_path, eu=3)).start(NO_USERS)
    first, *others = cluster.nodes
    log_out("earlier")
    unambiguous_at = time.time() + CLOCK_SPREAD_S
    wait_until("the logout is certainly in the past", lambda: time.time() > unambiguous_at)
    for user in USERS:
        save(first, user)
    log_out("before")
    assert count_sessions(first) == dict.fromkeys(USERS, KEYS_PER_USER)

    switch(first)
    log_out("during")
    save(first, "during")
    for node in others:
        switch(node)
    log_out("after")

    expected = {"earlier": KEYS_PER_USER, "before": 0, "during": 0, "after": 0, "never": KEYS_PER_USER}
    # The nodes need a moment to learn that all of them are upgraded.
    wait_until("only the logged-out sessions have ended", has_applied_logouts, timeout=20, interval=0.5)
    assert has_applied_logouts()
    assert [count_sessions(node) for node in others] == [expected, expected]
    # The surviving sessions now have a user, so a logout needs no further save.
    log_out("never")
    assert count_sessions(first) == expected | {"never": 0}


def test_import_warns_about_a_node_that_would_undo_logouts(binaries, pytestconfig, stack, tmp_path):
    def warns():
        stores = [f"--from=redis://127.0.0.1:{redis.port}", f"--to=redis://127.0.0.1:{node.redis_port}"]
        command = [binaries / "sojourn", "import", "redis", "--prefix=sess:", f"--state={tmp_path}/state", *stores]
        return "upgrade all nodes first" in run_combined(*command)

    old_binaries = pytestconfig.option.old_binaries or pytest.skip("needs --old-binaries")
    redis = stack.enter_context(running_redis())
    [node] = stack.enter_context(Cluster(old_binaries, tmp_path, eu=1)).start().nodes
    assert warns()
    node.stop()
    node.start(binaries)
    node.wait_until_ready()
    assert not warns()
