"""Needs a cluster whose HTTP port uses TLS."""

import base64
import socket

import pytest
from support import DATA, EU, US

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


def test_a_node_that_stalls_the_handshake_has_not_received_the_write(connect):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        urls = [f"https://127.0.0.1:{silent.getsockname()[1]}", EU]
        options = {"ca_file": f"{DATA}/tls/ca.pem", "attempt_timeout": 0.3}
        session = connect(EU, **options).create()
        with pytest.raises(sojourn.UnavailableError, match="cannot connect"):
            connect(urls[0], **options, retries=0).update(session.id, increment={"n": 1})
        assert connect(urls, **options).update(session.id, increment={"n": 1}).counters == {"n": 1}


def test_a_names_second_address_serves_if_the_first_stalls_the_handshake(connect, monkeypatch):
    resolve = socket.getaddrinfo

    def resolve_to_both(host, *arguments, **options):
        hosts = ["127.0.0.2", "127.0.0.1"] if host == "localhost" else [host]
        return [result for each in hosts for result in resolve(each, *arguments, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", resolve_to_both)
    with socket.create_server(("127.0.0.2", int(EU.split(":")[-1]))):
        connect(EU.replace("127.0.0.1", "localhost"), ca_file=f"{DATA}/tls/ca.pem", attempt_timeout=0.3).create()


def test_a_proxy_sees_its_own_credentials_and_not_the_api_key(connect, tunnel):
    client = connect(EU, ca_file=f"{DATA}/tls/ca.pem", proxy=tunnel.url.replace("//", "//ada:p%40ss@"))
    client.get(client.create().id)
    ((target, headers),) = tunnel.requests
    assert target == EU.removeprefix("https://")
    assert headers["Proxy-Authorization"] == f"Basic {base64.b64encode(b'ada:p@ss').decode()}"
    assert "Authorization" not in headers


def test_a_write_that_the_proxy_denies_was_not_sent(connect, tunnel, monkeypatch):
    monkeypatch.setenv("SOJOURN_PROXY", tunnel.url.replace("//", "//ada:secret@"))
    tunnel.is_denying = True
    with pytest.raises(sojourn.UnavailableError, match="407") as raised:
        connect([EU, US], ca_file=f"{DATA}/tls/ca.pem", retries=0).end_all_sessions("ada")
    assert len(tunnel.requests) == 2
    assert "secret" not in repr(raised.value)


def test_the_usual_proxy_variables_do_not_apply(connect, tunnel, monkeypatch):
    for name, value in (("https_proxy", tunnel.url), ("no_proxy", "")):
        monkeypatch.setenv(name, value)
        monkeypatch.setenv(name.upper(), value)
    connect(EU, ca_file=f"{DATA}/tls/ca.pem").create()
    assert not tunnel.requests
