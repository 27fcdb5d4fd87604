"""Certificates for third-party servers on loopback."""

from pathlib import Path
from typing import NamedTuple

from tests.support.processes import run

NEW_CERTIFICATE = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]


class ServerCertificate(NamedTuple):
    ca_file: Path
    # The private key, followed by the certificate.
    pem_file: Path


def create_server_certificate(directory: Path, name: str = "IP:127.0.0.1") -> ServerCertificate:
    """Creates a CA, and a certificate for the subject alternative name."""
    run(*NEW_CERTIFICATE, "-subj", f"/CN={directory.name}", "-keyout", "ca.key", "-out", "ca.pem", cwd=directory)
    options = ["-CA", "ca.pem", "-CAkey", "ca.key", "-subj", "/CN=server", "-keyout", "-"]
    options += ["-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName={name}"]
    (directory / "server.pem").write_text(run(*NEW_CERTIFICATE, *options, cwd=directory))
    return ServerCertificate(directory / "ca.pem", directory / "server.pem")
