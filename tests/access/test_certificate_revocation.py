"""Revoked certificates of nodes and clients, through network partitions, restarts and backups."""

import re
import shutil
import signal
from contextlib import closing

import grpc
import pytest

from tests.access import pki
from tests.access.certificates import (
    REVOKED,
    Impostor,
    all_methods,
    audited,
    cli_with,
    copy_credentials,
    enable_audit_logs,
    key_hash,
    outcome,
)
from tests.access.rules import SMALL, command
from tests.support.cluster import Cluster
from tests.support.polling import DEADLINE_S, wait_until
from tests.support.processes import run, run_combined, running
from tests.support.protos import CLUSTER, SESSIONS, GrpcClient

EXPORT = "sojourn.access.v1.AccessService/ExportAccessRules"
GET_REVOCATIONS = "sojourn.replication.v1.RevocationService/GetRevocations"
SET_LOG_FILTER = f"{CLUSTER}/SetLogFilter"


def revoke(cluster, *words, **options):
    return command(cluster, "eu", "certificate", "revoke", *words, **options)


def rejection(cluster, *words, status=4):
    return run_combined(*cluster.command, "certificate", "revoke", *words, status=status)


def confirmations(response):
    return {it["region"]: (it["replicas_applied"], it["replicas"]) for it in response["receipt"]["regions"]}


def start(cluster, nodes):
    for node in nodes:
        node.start(cluster.binaries)
    for node in nodes:
        node.wait_until_ready()


def outcomes_while_starting(cluster, node, credentials):
    """Returns all outcomes of a request that even a starting node serves, until the node has started."""
    seen = set()

    def probe():
        seen.add(outcome(node, credentials, GET_REVOCATIONS))
        return outcome(node, cluster.certificates) == "OK" and REVOKED in seen

    node.start(cluster.binaries)
    wait_until(f"{node.name} has started and rejects the certificate", probe, interval=0.001)
    return seen


def test_stolen_node_is_contained(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3, us=1))
    cluster.configure(SMALL, with_wan=True)
    enable_audit_logs(cluster)
    eu_1, eu_2, stolen, us = cluster.nodes
    survivors = [eu_1, eu_2, us]
    # The thief has an earlier certificate too, which no node has ever seen.
    earlier = copy_credentials(stolen, tmp_path / "earlier")
    run("sojourn", "prepare", cluster.data, "--renew")
    current = copy_credentials(stolen, tmp_path / "current")
    start(cluster, cluster.nodes)
    cluster.settle()
    identity = ("node/eu/eu-3", key_hash(current / "client.pem"))
    wait_until("the join is audited", lambda: (*identity, "OK") in audited(cluster.nodes, "Join"))
    assert {outcome(node, files) for node in survivors for files in (earlier, current)} == {"OK"}
    with stolen.frozen():
        disk = shutil.copytree(stolen.directory / "data", tmp_path / "disk")
    connection = stack.enter_context(closing(GrpcClient(eu_2.grpc_port, current)))
    layouts = connection.channel.unary_stream(f"/{CLUSTER}/WatchLayout")(b"", timeout=DEADLINE_S)
    next(layouts)

    with cluster.wan.partitioned():
        response = revoke(cluster, "--node=eu-3", "--wait=all", status=5, timeout="3s")
        assert confirmations(response) == {"eu": (2, 2), "us": (0, 1)}
        with pytest.raises(grpc.RpcError) as closed:
            list(layouts)
        assert closed.value.code() == grpc.StatusCode.UNAVAILABLE
        assert [outcome(node, current) for node in survivors] == [REVOKED, REVOKED, "OK"]
        with closing(GrpcClient(eu_1.grpc_port, cluster.certificates)) as operator:
            routes = operator(f"{CLUSTER}/GetLayout", {})
        assert {node["name"] for node in routes["nodes"]} == {"eu-1", "eu-2", "us-1"}
    wait_until("us has the revocation", lambda: outcome(us, current) == REVOKED)
    assert stolen.process.wait(DEADLINE_S) != 0
    assert REVOKED in stolen.log.read_text()

    # The node is still a member, so its peers keep dialing it.
    with closing(Impostor(stolen.grpc_port, earlier)) as impostor:
        wait_until("the peers have dialed", lambda: impostor.unused_count >= 6)
        assert not impostor.used
    assert confirmations(revoke(cluster, "--node=eu-3", "--wait=all")) == {"eu": (2, 2), "us": (1, 1)}
    listed = command(cluster, "eu", "certificate", "list")["nodes"]
    states = [(it["node"], it["state"], it["missing_revocations"]) for it in listed]
    assert states == [("eu-1", "valid", 0), ("eu-2", "valid", 0), ("eu-3", "revoked", None), ("us-1", "valid", 0)]
    assert ("operator", "node/eu-3", "OK") in audited(survivors, "RevokeCertificate")
    # The node could still return with a new certificate, and without this change.
    later = revoke(cluster, "--client=unknown", "--force", "--wait=all", status=5, timeout="2s")
    assert confirmations(later) == {"eu": (2, 3), "us": (1, 1)}
    assert "certificate revoke" not in run_combined(*cluster.command, "node", "remove", "eu-3", "--yes")

    for node in survivors:
        node.kill()
    for node in survivors:
        assert "OK" not in outcomes_while_starting(cluster, node, earlier), node.name
    eu_1.wait_until_ready()
    created = cluster.call("eu", "Create")["sessionId"]
    with closing(GrpcClient(eu_1.grpc_port, current)) as thief, pytest.raises(grpc.RpcError, match=REVOKED):
        thief(f"{SESSIONS}/Get", {"namespace": "shop", "sessionId": created})
    start_config = stolen.config.read_text()
    for node, files, has_disk in ((eu_1, current, False), (us, earlier, False), (eu_2, current, True)):
        shutil.rmtree(stolen.directory / "data")
        if has_disk:
            shutil.copytree(disk, stolen.directory / "data")
        for source, target in (("client.pem", "node.pem"), ("client.key", "node.key")):
            shutil.copy(files / source, stolen.directory / "tls" / target)
        config = re.sub(r"node\.seeds = .*", f"node.seeds = ['127.0.0.1:{node.grpc_port}']", start_config)
        # As the bootstrap node, it first asks its seeds whether the cluster exists.
        stolen.config.write_text(config.replace('founder = "eu-1"', 'founder = "eu-3"') if node is us else config)
        assert REVOKED in run_combined("sojournd", "--config", stolen.config, status=1, timeout=DEADLINE_S)
    wait_until("the join is audited", lambda: (*identity, "BAD_CERTIFICATE") in audited([eu_1], "Join"))
    assert {outcome(eu_1, earlier, method) for method in all_methods()} == {REVOKED}

    # The name is free for a new certificate, although that is backdated to before the revocation.
    run("sojourn", "prepare", cluster.data, "--renew")
    shutil.rmtree(stolen.directory / "data")
    stolen.config.write_text(start_config)
    start(cluster, [stolen])
    assert "has used a new certificate" in rejection(cluster, "--node=eu-3")
    assert {outcome(node, files) for node in cluster.nodes for files in (earlier, current)} == {REVOKED}


def test_absent_and_drained_nodes_enforce_a_revocation(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=3) as cluster:
        cluster.configure(SMALL + "replication.minority = 'serve'\n")
        enable_audit_logs(cluster)
        first, absent, drained = cluster.nodes
        start(cluster, cluster.nodes)
        cluster.settle()
        application = cluster.data / "clients/application"
        stolen = copy_credentials(drained, tmp_path / "stolen")
        cluster.cli("node", "drain", drained.name, "--yes")
        assert outcome(drained, application) == "OK"
        run(binaries / "sojourn", "prepare", cluster.data, "--client", "retired")
        retired = cluster.data / "clients/retired"
        assert outcome(drained, retired, SET_LOG_FILTER) == "OK"
        command(cluster, "eu", "access", "revoke", "retired")
        absent.stop()
        revoke(cluster, "--file", application / "client.pem", timeout="1s")
        wait_until("the drained node has the revocation", lambda: outcome(drained, application) == REVOKED)

        # Only this node has the record. The drained node has saved the revocation, and passes it on.
        with first.frozen():
            drained.stop()
            for node in (drained, absent):
                node.start(binaries)
                wait_until("the node serves", lambda node=node: outcome(node, cluster.certificates) == "OK")
                assert outcome(node, application) == REVOKED, node.name
                if node is drained:
                    # It stores no grants, and has no peer to ask for them.
                    with closing(GrpcClient(drained.grpc_port, retired)) as client:
                        for method in (SET_LOG_FILTER, f"{CLUSTER}/ChangeNodes"):
                            with pytest.raises(grpc.RpcError, match="UNAVAILABLE"):
                                client(method, {})
            with closing(GrpcClient(absent.grpc_port, cluster.certificates)) as operator:
                wait_until("the node republishes it", lambda: operator(EXPORT, {})["data"], ignore=(grpc.RpcError,))
        for node in (first, absent):
            node.wait_until_ready()
        wait_until("it has the grants", lambda: "not been granted" in outcome(drained, retired, SET_LOG_FILTER))

        removal = run_combined(*cluster.command, "node", "remove", drained.name, "--yes")
        assert f"`sojourn certificate revoke --node {drained.name}`" in removal
        drained.process.wait(DEADLINE_S)
        with closing(GrpcClient(first.grpc_port, stolen)) as node, pytest.raises(grpc.RpcError):
            join = {"clusterId": cluster.data.name, "name": absent.name, "region": "eu"}
            node("sojourn.membership.v1.MembershipService/Join", join)
        expected = ("node/eu/eu-3", key_hash(stolen / "client.pem"), "NODE_CHANGE_REFUSED")
        wait_until("the join is audited", lambda: expected in audited([first], "Join"))


def test_node_closes_the_connections_that_it_opened(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=2) as cluster:
        stolen, survivor = cluster.start(SMALL + "transport.keepalive_timeout_ms = 60000\n").nodes
        stolen.kill()
        cluster.command = cluster.command_at(survivor)
        with closing(Impostor(stolen.grpc_port, copy_credentials(stolen, tmp_path / "stolen"))) as impostor:
            wait_until("the survivor serves alone", lambda: "ServingAsMinority" in survivor.log.read_text())
            assert "Raft voters would remain" in rejection(cluster, "--node=eu-1")
            wait_until("the survivor has dialed", impostor.open_count)
            cluster.cli("certificate", "revoke", "--node=eu-1", "--force", "--wait=all")
            wait_until("its connections are closed", lambda: not impostor.open_count(), timeout=2)


def test_client_certificates(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=1))
    (node,) = cluster.start(SMALL).nodes
    application = cluster.data / "clients/application"
    old = shutil.copytree(cluster.data / "clients", tmp_path / "old")
    old_node = copy_credentials(node, tmp_path / "old-node")
    feed_log = tmp_path / "feed"
    watch = [*cli_with(cluster, node, old / "application"), "watch", "--namespace", "shop"]
    feed = stack.enter_context(running(*watch, log=feed_log))
    wait_until("the feed is open", lambda: cluster.call("eu", "Create") and "created" in feed_log.read_text())

    assert "your own certificate" in rejection(cluster, "--client=operator", "--force")
    assert "does not know client/aplication" in rejection(cluster, "--client=aplication")
    assert "no other node" in rejection(cluster, "--node=eu-1", "--force", status=1)
    assert "its own certificate" in rejection(cluster, "--file", old_node / "client.pem", status=3)
    assert "exactly one" in rejection(cluster, "--file", application / "ca.pem", status=2)
    assert "a certificate of client/operator" in rejection(
        cluster, "--client=operator", "--keep", application / "client.pem"
    )
    with closing(GrpcClient(node.grpc_port, old_node)) as peer, pytest.raises(grpc.RpcError, match="client cert"):
        peer("sojourn.access.v1.AccessService/RevokeCertificate", {"client": "operator"})

    run("sojourn", "prepare", cluster.data, "--renew")
    for name in ("application", "operator"):
        revoke(cluster, "--client", name, "--keep", cluster.data / "clients" / name / "client.pem", "--wait=all")
    assert feed.wait(DEADLINE_S) != 0
    assert REVOKED in feed_log.read_text()
    assert [outcome(node, files) for files in (old / "application", old / "operator")] == [REVOKED, REVOKED]
    assert outcome(node, application) == "OK"

    # A node keeps its certificate if the new one is revoked.
    revoke(cluster, "--file", pki.certificate_of(node))
    node.process.send_signal(signal.SIGHUP)
    wait_until("the reload fails", lambda: REVOKED in node.log.read_text())
    run("sojourn", "prepare", cluster.data, "--renew")
    cluster.cli("namespace", "key", "-o", tmp_path / "key")
    backups = (tmp_path / "backups", "--key-file", tmp_path / "key")
    command(cluster, "eu", "backup", *backups)
    node.kill()
    shutil.rmtree(node.directory / "data")
    node.restart()
    assert outcome(node, old / "application") == "OK"
    command(cluster, "eu", "restore", *backups)
    assert outcome(node, old / "application") == REVOKED


def test_node_must_have_the_certificate_to_keep(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=3)).start(SMALL)
    node = cluster.nodes[2]
    old = copy_credentials(node, tmp_path / "old")
    renewed = shutil.copytree(cluster.data, tmp_path / "copy/sojourn-data", ignore=shutil.ignore_patterns("data"))
    run("sojourn", "prepare", renewed, "--renew")
    keep = ("--node", node.name, "--keep", renewed / "nodes" / node.name / "tls/node.pem")
    assert "still uses an older certificate" in rejection(cluster, *keep, status=1)
    node.stop()
    assert "does not respond" in rejection(cluster, *keep, status=1)
    node.restart()
    assert outcome(cluster.nodes[0], old) == "OK"
    shutil.copytree(keep[-1].parent, node.directory / "tls", dirs_exist_ok=True)
    node.process.send_signal(signal.SIGHUP)
    wait_until("the node has reloaded it", lambda: "reloaded the TLS certificates" in node.log.read_text())
    revoke(cluster, *keep, "--wait=all")
    assert outcome(cluster.nodes[0], old) == REVOKED
    cluster.settle()

    cluster.nodes[1].stop()
    output = run_combined(*cluster.command, "certificate", "revoke", "--node", node.name, "--force", "--timeout=2s")
    assert "only 1 of 3 Raft voters are connected" in output


def test_revoked_node_stops_without_a_raft_leader_and_is_diagnosed(binaries, tmp_path, stack):
    cluster = stack.enter_context(Cluster(binaries, tmp_path, eu=2, us=2)).start(SMALL, with_wan=True)
    *_, survivor, stolen = cluster.nodes
    revocation = [*cluster.command_at(survivor), "certificate", "revoke", "--node=us-2", "--region=us", "--timeout=1s"]
    with cluster.wan.partitioned():
        run(*revocation)
        assert stolen.process.wait(DEADLINE_S) != 0
    assert run(*cluster.command, "doctor", status=1).startswith("✗ us-2: the certificate was revoked")
    assert REVOKED in run_combined("sojournd", "--config", stolen.config, "--check", status=None)

    # Checking the receipt again spares a replacement that has not been used yet.
    run("sojourn", "prepare", cluster.data, "--renew")
    assert "to revoke later ones, add --force" in run_combined(*revocation)
    start(cluster, [stolen])


@pytest.mark.parametrize("has_own_ca", [True, False])
def test_restore_does_not_revoke_the_clusters_own_certificates(binaries, tmp_path, stack, has_own_ca):
    production, standby = (stack.enter_context(Cluster(binaries, tmp_path / name, eu=1)) for name in "ab")
    standby.configure(SMALL)
    production.start(SMALL)
    (node,) = standby.nodes
    shutil.copy(production.nodes[0].directory / "cluster.key", node.directory)
    if not has_own_ca:
        shutil.copytree(production.nodes[0].directory / "tls", node.directory / "tls", dirs_exist_ok=True)
        shutil.copytree(production.certificates, standby.certificates, dirs_exist_ok=True)
    run("sojourn", "prepare", production.data, "--renew")
    revoke(production, "--client=operator", "--keep", production.certificates / "client.pem")
    production.cli("namespace", "key", "-o", tmp_path / "key")
    backups = (tmp_path / "backups", "--key-file", tmp_path / "key")
    production.cli("backup", *backups)
    start(standby, [node])
    output = run_combined(*standby.command, "restore", *backups, status=0 if has_own_ca else 4)
    assert ("revokes the certificates in use by client/operator" in output) != has_own_ca
    assert outcome(node, standby.certificates) == "OK"


def test_renewal_keeps_the_replaced_certificates_and_the_key_file(binaries, tmp_path):
    prepare = [binaries / "sojourn", "prepare", tmp_path / "prod"]
    run(*prepare, "eu/eu-1=localhost")
    keyring = '# Not a single key.\n[[key]]\nsecret = "00"\n'
    (tmp_path / "prod/authority/cluster.key").write_text(keyring)
    files = {"nodes/eu-1": "tls/node.pem", "clients/operator": "client.pem"}
    issued = {owner: set() for owner in files}
    for added in ([], ["eu/eu-2=localhost:7002"]):
        for owner, name in files.items():
            issued[owner].add((tmp_path / "prod" / owner / name).read_text())
        run(*prepare, "--renew", *added)
    for owner, certificates in issued.items():
        assert {path.read_text() for path in (tmp_path / "prod/replaced" / owner).iterdir()} == certificates
    assert (tmp_path / "prod/nodes/eu-2/cluster.key").read_text() == keyring


def test_revocation_waits_for_the_upgrade_to_be_finalized(binaries, old_binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        cluster.configure(SMALL)
        (node,) = cluster.nodes
        words = ("--file", cluster.data / "clients/application/client.pem")
        node.start(old_binaries)
        node.wait_until_ready()
        assert "upgrade all nodes first" in rejection(cluster, *words, status=3)
        cluster.restart_together(binaries)
        assert "sojourn upgrade finalize" in rejection(cluster, *words)
        cluster.cli("upgrade", "finalize", "--yes")
        revoke(cluster, *words, "--wait=all")
