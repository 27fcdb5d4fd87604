"""Invalid settings and requests raise typed errors that reveal no secrets."""

import os

import pytest
from support import EU

import sojourn


@pytest.mark.parametrize(
    "settings",
    [
        {"url": ""},
        {"url": "http://sojourn.example:7301"},
        {"url": "https://user:secret@sojourn.example"},
        {"url": "https://sojourn.example/secret"},
        {"api_key": ""},
        {"api_key": "secret\r\nHeader: 1"},
        {"namespace": "Upper"},
        {"ca_file": os.devnull},
        {"timeout": 0},
        {"retries": -1},
        {"proxy": "socks5://user:secret@proxy.example"},
        {"routing": "off"},
    ],
)
def test_invalid_settings(settings):
    with pytest.raises(sojourn.ConfigurationError) as raised:
        sojourn.Client(**{"url": EU, **settings})
    assert "secret" not in str(raised.value)


def test_invalid_requests_change_nothing(eu):
    session = eu.create({"a": 1})
    for error_type, attributes, options in [
        (sojourn.InvalidRequestError, {"b": object()}, {}),
        (sojourn.InvalidRequestError, {"b": float("nan")}, {}),
        (sojourn.InvalidRequestError, {}, {"remove": "a"}),
        (sojourn.InvalidRequestError, {}, {"consistency": "most"}),
        (sojourn.InvalidRequestError, {"b": sojourn.RawValue("json", "{secret")}, {}),
        (sojourn.LimitExceededError, {"b": "secret" * 50_000}, {}),
        (sojourn.LimitExceededError, {"b": "secret" * 1_000_000}, {}),
        (sojourn.MalformedTokenError, {}, {"causal_token": "?"}),
        (sojourn.MalformedTokenError, {}, {"causal_token": "____"}),
        (TypeError, {}, {"consistancy": "all"}),
    ]:
        with pytest.raises(error_type) as raised:
            eu.update(session.id, {"a": 2, **attributes}, **options)
        assert "secret" not in str(raised.value)
        assert session.id not in str(raised.value)
    assert eu.get(session.id).attributes == {"a": 1}


def test_repr_omits_secrets(eu):
    session = eu.create({"card": "secret"}, login=sojourn.Login("ada", csrf_secret=b"secret"))
    token = eu.mint_token(session.id, "api")
    for secret in (session.id, token.token, "secret"):
        assert secret not in repr([session, token])


def test_unknown_key(connect):
    with pytest.raises(sojourn.AuthenticationError) as raised:
        connect(EU, api_key="secret").create()
    assert raised.value.reason == "BAD_API_KEY"
    assert "secret" not in str(raised.value)


def test_only_a_known_reason_means_logged_out(connect, proxy):
    client = connect(proxy.url)
    for response, error_type in [
        ((404, b"<h1>Not found</h1>"), sojourn.InvalidResponseError),
        ((200, b"{}"), sojourn.InvalidResponseError),
        ((404, b'{"code": "not_found", "reason": "NEW_REASON", "message": ""}'), sojourn.SojournError),
    ]:
        proxy.faults = [response]
        with pytest.raises(sojourn.SojournError) as raised:
            client.get("A" * 43)
        assert type(raised.value) is error_type
