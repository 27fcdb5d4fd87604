"""Expiry warnings are relative to a certificate's lifetime, for the node and for ports with their own certificates."""

import json
import signal

from tests.access import pki
from tests.access.rules import SMALL
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.processes import run, run_combined


def test_72_hour_certificates_warn_only_near_their_end(binaries, tmp_path):
    with Cluster(binaries, tmp_path, eu=1) as cluster:
        (node,) = cluster.nodes
        http, operations = (pki.self_sign(tmp_path / port, "localhost") for port in ("http", "operations"))
        cluster.configure(
            f"{SMALL}http.tls = true\nhttp.cert_file = '{http}'\nhttp.key_file = '{tmp_path}/http.key'\n"
            f"api.health_cert_file = '{operations}'\napi.health_key_file = '{tmp_path}/operations.key'\n"
        )

        def reissue_all(hours_left):
            for file in (pki.certificate_of(node), http, operations):
                pki.reissue(cluster, file, file.with_suffix(".key"), hours_used=72 - hours_left, hours_left=hours_left)

        def doctor():
            findings = json.loads(run(*cluster.command, "doctor", "--json", status=None))
            return [it["problem"] for it in findings if "certificate" in it["problem"]]

        def check():
            return run_combined("sojournd", "--config", node.config, "--without-systemd", "--check")

        reissue_all(hours_left=72)
        node.start(binaries)
        wait_until("the node is ready", lambda: "this node is ready" in node.log.read_text())
        cluster.settle()
        assert doctor() == []
        assert "renew it" not in check() + node.log.read_text() + cluster.cli("status", "--json")

        reissue_all(hours_left=17)
        node.process.send_signal(signal.SIGHUP)
        wait_until("doctor reports all three", lambda: len(doctor()) == 3, timeout=10)
        for text in (check(), node.log.read_text(), cluster.cli("status", "--json")):
            for owner in ("node", "http port", "operations port"):
                assert f"the {owner}'s certificate expires in 16 hours" in text
        url = f"https://localhost:{node.operations_port}/metrics"
        metrics = run("curl", "--silent", "--noproxy", "*", "--cacert", cluster.certificates / "ca.pem", url)
        for series in ('port_certificate_lifetime_seconds{port="http"}', "certificate_lifetime_seconds"):
            assert f"sojourn_{series} {72 * 3_600}" in metrics
        assert 'sojourn_port_certificate_expiry_timestamp_seconds{port="operations"}' in metrics
