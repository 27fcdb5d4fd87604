"""Needs a cluster whose HTTP port uses TLS."""

import socket

import pytest
from support import DATA, EU

import sojourn


def test_the_clusters_ca_is_trusted_if_given(connect):
    client = connect(EU, ca_file=f"{DATA}/tls/ca.pem")
    assert client.get(client.create({"a": 1}).id).attributes == {"a": 1}


def test_an_unknown_ca_is_rejected(connect):
    with pytest.raises(sojourn.UnavailableError, match="CERTIFICATE_VERIFY_FAILED"):
        connect(EU, retries=0).create()


def test_the_certificate_must_match_the_name_and_not_its_address(connect, monkeypatch):
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _host, *rest, **options: resolve("127.0.0.1", *rest, **options))
    with pytest.raises(sojourn.UnavailableError, match="Hostname mismatch"):
        connect(EU.replace("127.0.0.1", "other.invalid"), ca_file=f"{DATA}/tls/ca.pem", retries=0).create()
