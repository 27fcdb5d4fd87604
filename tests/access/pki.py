"""Certificates and CRLs from OpenSSL."""

import time
from pathlib import Path

from tests.support.cluster import Cluster
from tests.support.node import Node
from tests.support.processes import run

NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes")
CA_CONFIG = "[ca]\ndefault_ca = own\n[own]\ndatabase = index\ncrlnumber = number\ndefault_md = sha256\n"


def self_sign(stem: Path, host: str) -> Path:
    """Writes STEM.pem and STEM.key, and returns the certificate's path."""
    certificate = stem.with_suffix(".pem")
    names = ["-subj", f"/CN={host}", "-addext", f"subjectAltName=DNS:{host}"]
    run("openssl", "req", "-x509", *NEW_KEY, *names, "-keyout", stem.with_suffix(".key"), "-out", certificate)
    return certificate


def crl(cluster: Cluster, *revoked: Path) -> str:
    """A newly signed list from the cluster's CA."""
    authority = cluster.data / "authority"
    (authority / "ca.conf").write_text(CA_CONFIG)
    (authority / "index").write_text("")
    (authority / "number").write_text("01\n")
    command = ["openssl", "ca", "-config", "ca.conf", "-cert", "ca.pem", "-keyfile", "ca.key"]
    for certificate in revoked:
        run(*command, "-revoke", certificate, cwd=authority)
    return run(*command, "-gencrl", "-crldays", "30", cwd=authority)


def expire(cluster: Cluster, node: Node) -> None:
    """Replaces a node's certificate with one whose validity ends now."""
    key = node.directory / "tls/node.key"
    copy = ["openssl", "x509", "-copy_extensions", "copy"]
    request = run(*copy, "-x509toreq", "-in", certificate_of(node), "-key", key)
    signer = ["-CA", cluster.data / "authority/ca.pem", "-CAkey", cluster.data / "authority/ca.key"]
    certificate_of(node).write_text(run(*copy, "-req", *signer, "-days", "0", stdin=request))


def reissue(cluster: Cluster, certificate: Path, key: Path, *, hours_used: int, hours_left: int) -> None:
    """Replaces a certificate with one from the cluster's CA that has the given age and remaining lifetime."""
    authority = cluster.data / "authority"
    settings = "new_certs_dir = .\ncopy_extensions = copy\nrand_serial = yes\npolicy = any\n[any]\n"
    (authority / "ca.conf").write_text(CA_CONFIG + settings)
    (authority / "index").write_text("")
    request = run("openssl", "x509", "-copy_extensions", "copy", "-x509toreq", "-in", certificate, "-key", key)
    (authority / "request").write_text(request)
    start, end = (
        time.strftime("%y%m%d%H%M%SZ", time.gmtime(time.time() + 3_600 * it)) for it in (-hours_used, hours_left)
    )
    command = ["openssl", "ca", "-batch", "-notext", "-preserveDN", "-config", "ca.conf", "-in", "request"]
    options = ["-cert", "ca.pem", "-keyfile", "ca.key", "-startdate", start, "-enddate", end]
    certificate.write_text(run(*command, *options, cwd=authority))


def certificate_of(node: Node) -> Path:
    return node.directory / "tls/node.pem"
