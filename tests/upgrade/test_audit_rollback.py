"""The previous release verifies and continues an audit log that has values and gaps."""

from tests.support.audit import AuditLog
from tests.support.cluster import Cluster


def test_audit_log_survives_an_upgrade_and_a_rollback(binaries, old_binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        (node,) = cluster.nodes
        cluster.configure("membership.partition_count = 16\n")
        log = AuditLog(node)
        for step, release in enumerate([old_binaries, binaries, old_binaries]):
            node.start(release)
            node.wait_until_ready()
            cluster.cli("policy", "set", f"step-{step}", "--idle", "2h")
            assert ("values" in log.find(method="SetPolicy", namespace=f"step-{step}")) == (release == binaries)
            if release == binaries:
                with log.unwritable():
                    pass
                log.find(method="AuditGap")
            node.stop()
            for verifier in (old_binaries, binaries):
                log.verify(verifier / "sojourn")
