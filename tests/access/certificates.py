"""What the tests of certificate revocation share."""

import hashlib
import json
import shutil
import socket
import ssl
import threading
from contextlib import closing, suppress

import grpc

from tests.support.processes import run
from tests.support.protos import GrpcClient, descriptors

REVOKED = "the certificate was revoked; issue a new one"
GET_LAYOUT = "sojourn.cluster.v1.ClusterService/GetLayout"
PACKAGES = ("session", "directory", "feed", "export", "token", "cluster", "access", "membership", "replication")


def enable_audit_logs(cluster):
    for node in cluster.nodes:
        node.config.write_text(f"{node.config.read_text()}audit.file = '{node.directory}/audit.jsonl'\n")


def audited(nodes, method):
    """The client, subject and outcome of each line with this method."""
    text = "".join((node.directory / "audit.jsonl").read_text() for node in nodes)
    lines = (json.loads(line) for line in text.splitlines(keepends=True) if line.endswith("\n"))
    return {(line["client"], line["session"], line["outcome"]) for line in lines if line.get("method") == method}


def key_hash(certificate):
    pem = run("openssl", "x509", "-in", certificate, "-noout", "-pubkey")
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(pem.replace("PUBLIC KEY", "CERTIFICATE"))).hexdigest()


def copy_credentials(node, directory):
    """Copies a node's TLS files, under the names that a client's have."""
    directory.mkdir()
    for source, target in (("ca.pem", "ca.pem"), ("node.pem", "client.pem"), ("node.key", "client.key")):
        shutil.copy(node.directory / "tls" / source, directory / target)
    return directory


def cli_with(cluster, node, credentials):
    files = ["--ca", credentials / "ca.pem", "--cert", credentials / "client.pem", "--key", credentials / "client.key"]
    return [cluster.binaries / "sojourn", "--endpoints", f"127.0.0.1:{node.grpc_port}", *files]


def outcome(node, credentials, method=GET_LAYOUT):
    """Sends an empty request on a new connection, and returns "OK" or the error message."""
    with closing(GrpcClient(node.grpc_port, credentials)) as client:
        try:
            client.channel.unary_unary(f"/{method}")(b"", timeout=10)
        except grpc.RpcError as error:
            return error.details()
        return "OK"


def all_methods():
    files = (descriptors().FindFileByName(f"sojourn/{package}/v1/{package}.proto") for package in PACKAGES)
    services = (service for file in files for service in file.services_by_name.values())
    return [f"{service.full_name}/{method.name}" for service in services for method in service.methods]


class Impostor:
    """Listens on a node's port with its certificate, and never responds."""

    def __init__(self, port, credentials):
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(credentials / "client.pem", credentials / "client.key")
        # Sending a ticket to a peer that has hung up would fail the handshake.
        self.context.num_tickets = 0
        self.context.set_alpn_protocols(["h2"])
        self.listener = socket.create_server(("127.0.0.1", port))
        # The connections that have sent data, and the number of those that ended after the handshake without any.
        self.used = []
        self.unused_count = 0
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with suppress(OSError):
            while True:
                threading.Thread(target=self.receive, args=(self.listener.accept()[0],), daemon=True).start()

    def receive(self, connection):
        with suppress(OSError), self.context.wrap_socket(connection, server_side=True) as stream:
            data = b""
            with suppress(OSError):
                data = stream.recv(1)
            if not data:
                self.unused_count += 1
                return
            self.used.append(stream)
            while stream.recv(1 << 16):
                pass

    def open_count(self):
        return sum(stream.fileno() >= 0 for stream in self.used)

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
