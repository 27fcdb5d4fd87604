"""Erasures with node failures, partitions, backups, old records and old releases."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from tests.backup.sites import Sites
from tests.erasure.markers import CONFIG, DIRECTORY, ERASURES, EVERY_REPLICA, Api, markers, stage_of
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.polling import wait_until
from tests.support.protos import SESSIONS, GrpcClient
from tests.support.shim import Shim

SHORT_AGE = "engine.log_age_ms_max = '10s'\n"


def test_five_nodes_with_a_partition_an_absent_node_and_a_restart(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=5, us=1)).start(CONFIG + SHORT_AGE, with_wan=True)
    apis = [Api(cluster, node) for node in cluster.nodes]
    first, second, *_, absent, us = apis
    cursors = [api.cursors() for api in apis]
    ended = first.plant("ada", **EVERY_REPLICA)
    sessions = [api.log_in("ada", options=EVERY_REPLICA) for api in apis * 3]
    contested = first.call(f"{SESSIONS}/Create", options=EVERY_REPLICA)["sessionId"]
    absent.node.kill()

    with cluster.wan.partitioned():
        token = first.erase("ada")
        first.node.restart()
        concurrent = us.plant("ada")
        for api, user in ((second, "name-of-eve"), (us, "name-of-ada")):
            api.call(f"{SESSIONS}/Update", sessionId=contested, changes={"setAuth": {"principal": user}})
        wait_until("the reachable nodes have swept", lambda: not first.in_export("ada"), interval=1)
        assert us.in_export("ada") == markers("ada")
        regions = second.receipt(token)["regions"]
        assert [(stage_of(it), it["waitingFor"]) for it in regions] == [("PENDING", ["eu-5"]), ("PENDING", ["us-1"])]

    wait_until("the other region has swept", lambda: not us.in_export("ada"), interval=1)
    assert [stage_of(it) for it in us.receipt(token)["regions"]] == ["PENDING", "LOGGED_OUT"]
    assert absent.in_storage("ada") >= {"name-of-ada", "device-of-ada"}
    absent.node.restart()
    returned_at = time.monotonic()
    absent.wait_for(token, "ERASED")
    print(f"erased {time.monotonic() - returned_at:.1f} s after the last node returned")
    assert not any(api.in_export("ada") for api in apis)
    second.node.restart()
    second.wait_for(token, "PURGED")
    print(f"purged after {time.monotonic() - returned_at:.1f} s")

    for api, cursor in zip(apis, cursors, strict=True):
        assert api.in_storage("ada") == api.in_replay(cursor, "ada") == set(), api.node.name
        api.expect_login_in_replay(cursor, "bob")
        assert api.in_export("bob") == api.in_storage("bob") == markers("bob")
        states = {api.state(it) for it in [*sessions, *ended.values(), *concurrent.values(), contested]}
        assert states - {"login_conflict"} == set(ended)


def test_redis_keys_tokens_and_the_audit_log(binaries, tmp_path, stack):
    audit = tmp_path / "audit.jsonl"
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1))
    (node,) = cluster.start(f"{CONFIG}{SHORT_AGE}audit.file = '{audit}'\n").nodes
    native = Api(cluster, node)
    tokens = "sojourn.token.v1.TokenService"
    token = native.call(f"{tokens}/Mint", sessionId=native.log_in("ada"), audience="orders")["accessToken"]
    assert native.call(f"{tokens}/Introspect", accessToken=token)["active"]
    native.erase("ada")
    assert not native.call(f"{tokens}/Introspect", accessToken=token)["active"]

    redis = stack.enter_context(node.connect())
    # Only IDs with the length of Express's have its logout rule.
    keys = {user: f"sess:{user:x<32}" for user in ("bob", "ada")}
    for user, key in keys.items():
        value = json.dumps({"cookie": {}, "passport": {"user": f"name-of-{user}"}, "note": f"value-of-{user}"})
        redis("SET", key, value)
        redis("SET", f"sess:expired-{user}", value, "PX", 1_000)
    wait_until("the key has expired", lambda: not redis("EXISTS", "sess:expired-ada"))
    api = Api(cluster, node, "redis")
    receipt = api.erase("ada")
    # A request that was in flight saves its session again.
    redis("SET", keys["ada"], value)
    api.wait_for(receipt, "PURGED")
    assert redis("GET", keys["ada"]) is None
    assert api.in_export("ada") == api.in_storage("ada") == set()
    assert api.in_export("bob") == api.in_storage("bob") == {"name-of-bob", "value-of-bob"}
    assert audit.read_text().count('"ErasePrincipal"') == 2
    assert "name-of-ada" not in audit.read_text() + node.log.read_text()


def test_backups_do_not_undo_an_erasure(binaries, tmp_path, stack):
    sites = stack.enter_context(Sites(binaries, tmp_path))
    original, rebuilt, erased_first = (sites.start(SHORT_AGE) for _ in range(3))
    apis = {site: Api(site, site.nodes[0]) for site in sites.started}
    apis[original].plant("ada")
    apis[original].plant("bob")
    original.backup(tmp_path / "before")
    tokens = {site: apis[site].erase("ada") for site in (original, erased_first)}
    for site, token in tokens.items():
        apis[site].wait_for(token, "PURGED")
        site.restore(tmp_path / "before")
        assert apis[site].in_export("ada") == apis[site].in_storage("ada") == set()
        assert apis[site].in_export("bob") == markers("bob")

    original.backup(tmp_path / "after")
    api = apis[rebuilt]
    api.call(f"{ERASURES}/GetErasureReceipt", 400, token=tokens[original])
    new = api.log_in("ada", "returned")
    rebuilt.restore(tmp_path / "before")
    assert api.in_export("ada") == markers("ada")
    rebuilt.restore(tmp_path / "after")
    api.wait_for(api.erase("nobody"), "ERASED")
    assert api.in_export("ada") == {"name-of-ada"}
    assert api.state(new) == "live"
    assert [it["device"] for it in api.sessions("ada")] == ["device-of-returned"]


def test_records_of_the_previous_period(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1))
    (node,) = cluster.nodes
    shim = Shim(tmp_path / "faults")
    node.launcher = shim.launcher
    api = Api(cluster.start(CONFIG + SHORT_AGE), node)
    # With a limit, session lists are in the records of a period too.
    api.call(f"{DIRECTORY}/SetPolicy", policy={"sessionsMax": 99})
    api.plant("ada")
    api.plant("bob")
    # A period has 100 days, but a node does not start after 90 days without use.
    for days in (50, 100):
        node.stop()
        shim.set_clock_offset(days * 86_400)
        node.restart()
    assert api.in_export("ada") == {"name-of-ada", "device-of-ada"}
    api.wait_for(api.erase("ada"), "PURGED")
    assert api.in_export("ada") == api.in_storage("ada") == set()
    assert api.in_storage("bob") >= {"name-of-bob", "device-of-bob"}


def test_a_mixed_cluster_erases_records_of_every_release(binaries, old_binaries, legacy_binaries, tmp_path, stack):
    site = stack.enter_context(Sites(binaries, tmp_path)).start(releases=(legacy_binaries, old_binaries))
    for node in site.nodes:
        Api(site, node).plant("ada", **EVERY_REPLICA)
    site.restart_together(old_binaries, binaries)
    older, newer = (Api(site, node) for node in site.nodes)
    newer.plant("ada", **EVERY_REPLICA)
    newer.wait_for(newer.erase("ada"), "ERASED")
    assert older.in_export("ada") == newer.in_export("ada") == set()


def test_10_000_erasures_share_sweeps(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1, us=1)).start(CONFIG)
    eu, us = (Api(cluster, node) for node in cluster.nodes)
    client = stack.enter_context(closing(GrpcClient(eu.node.grpc_port, cluster.certificates)))
    kept = eu.log_in("bob")

    def log_in_and_erase(number: int) -> str:
        user = {"principal": f"name-of-ada-{number}"}
        client(f"{SESSIONS}/Create", {"namespace": NAMESPACE, "changes": {"setAuth": user, "device": "device-of-ada"}})
        return str(client(f"{ERASURES}/ErasePrincipal", {"namespace": NAMESPACE, **user})["receipt"]["token"])

    with ThreadPoolExecutor(8) as pool:
        tokens = list(pool.map(log_in_and_erase, range(10_000)))
    for token in tokens[::500] + tokens[-8:]:
        us.wait_for(token, "ERASED")
    sweeps = us.node.log.read_text().count("swept the data of erased principals")
    print(f"{sweeps} sweeps")
    assert 0 < sweeps < 500
    assert eu.in_export("ada") == us.in_export("ada") == set()
    assert us.state(kept) == "live"
