"""How a node reads cookies, compared with Express and Django, and how it rejects ambiguous JSON."""

import base64
import hashlib
import hmac
import json
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from tests.support import tools
from tests.support.cluster import NAMESPACE, Cluster
from tests.support.polling import wait_until
from tests.support.processes import run
from tests.support.provider import base64url
from tests.support.web import Response, fetch

CONFIG = "api.adopted_ids_allowed = true\n" + "".join(
    f'[[http.gateway]]\nname = "{name}"\nnamespace = "shop"\ncookie = "sid"\ncookie_format = "{name}"\n'
    for name in ["django", "express", "plain"]
)
# Headers are Latin-1 strings here, with one character per byte.
PADDING = [" ", "\t", "\xa0", "\x85", '"', ",", *(it.encode().decode("latin-1") for it in "\xa0\x85\u2003\u3000\ufeff")]
RANDOM_HEADERS = 600


@pytest.fixture(scope="module")
def cluster(binaries: Path, directory: Path) -> Iterator[Cluster]:
    with Cluster(binaries, directory, eu=1) as cluster:
        yield cluster.start(CONFIG)


def log_in(cluster: Cluster, user: str, session_id: str = "", **changes: object) -> Any:
    changes["setAuth"] = {"principal": user, "level": 1}
    return cluster.call("eu", "Create", adoptedSessionId=session_id, changes=changes)["sessionId"]


def check(cluster: Cluster, gateway: str, header: str) -> Response:
    headers = [("Sojourn-Api-Key", cluster.api_key), ("Cookie", header)]
    return fetch(cluster.nodes[0].api_port, f"/gateway/{gateway}", headers)


def admitted_user(cluster: Cluster, gateway: str, header: str) -> str | None:
    response = check(cluster, gateway, header)
    assert response.status in (200, 401)
    return response.headers["Sojourn-User"]


def signed(session_id: str) -> str:
    signature = base64.b64encode(hmac.digest(b"secret", session_id.encode(), "sha256")).decode().rstrip("=")
    return quote(f"s:{session_id}.{signature}", safe="")


def random_header(rng: random.Random, values: list[str]) -> str:
    def padded(text: str) -> str:
        return text.join(rng.choice(PADDING) if rng.random() < 0.15 else "" for _ in range(2))

    def pair() -> str:
        value = rng.choice(values)
        value = rng.choice([value] * 6 + [f'"{value}"', f'"\\{ord(value[0]):03o}{value[1:]}"', ""])
        return f"{padded(rng.choice(['sid'] * 6 + ['SID', 'xsid', 's%69d', '']))}={padded(value)}"

    return rng.choice(["; "] * 4 + [";", ", ", " "]).join(pair() for _ in range(rng.randint(1, 3))).strip(" \t")


@pytest.mark.parametrize("gateway", ["express", "django", "plain"])
def test_admits_only_the_user_whom_the_application_sees(cluster: Cluster, scripts: Path, gateway: str) -> None:
    users = {log_in(cluster, user): user for user in ["ada", "eve"]}
    values = [*users, "A" * 43]
    parser: list[object] = [tools.venv("Django==5.2.20"), Path(__file__).with_name("django_cookies.py")]
    if gateway == "express":
        values = list(map(signed, values))
        parser = ["node", scripts / "express_cookies.mjs"]
    rng = random.Random(0)
    headers = [random_header(rng, values) for _ in range(RANDOM_HEADERS)]
    admitted = 0
    for header, session_ids in zip(headers, json.loads(run(*parser, stdin=json.dumps(headers))), strict=True):
        if user := admitted_user(cluster, gateway, header):
            admitted += 1
            # Only Express knows the secret, so it alone notices a corrupt signature.
            allowed = {user, None} if gateway == "express" and session_ids == [None] else {user}
            assert {users.get(session_id) for session_id in session_ids} <= allowed, ascii(header)
    assert admitted > RANDOM_HEADERS / 10


def test_leftover_cookie_is_ignored_unless_it_is_live(cluster: Cluster) -> None:
    ada, eve, ended = (log_in(cluster, user) for user in ["ada", "eve", "eve"])
    cluster.call("eu", "Revoke", sessionId=ended, reason="logout")
    for other, user in [("A" * 43, "ada"), (ended, "ada"), (eve, None)]:
        assert admitted_user(cluster, "express", f"sid={signed(ada)}; sid={signed(other)}") == user
        assert admitted_user(cluster, "django", f"sid={other}; sid={ada}") == user


@pytest.mark.parametrize("first_id", ["", "with.two.dots" + "x" * 20, "x" * 22 + ".node0", "literal%41" + "x" * 20])
def test_ids_with_dots_and_escapes(cluster: Cluster, first_id: str) -> None:
    first_id = log_in(cluster, "ada", first_id)
    rotated = cluster.call("eu", "Rotate", sessionId=first_id, graceMs=600_000)
    token = base64url(base64.b64decode(rotated["causalToken"]))
    for session_id in [first_id, rotated["sessionId"]]:
        for value in [session_id, quote(session_id).replace("~", "%7E")]:
            for suffix in ["", f".{token}", ".corrupt"]:
                assert admitted_user(cluster, "plain", f"sid={value}{suffix}") == "ada", value + suffix
        assert admitted_user(cluster, "express", f"sid={signed(session_id).replace('~', '%7E')}") == "ada"


def test_django_format_finds_an_adopted_key(cluster: Cluster) -> None:
    key = "k3" * 16
    adopted = log_in(cluster, "ada", base64url(hashlib.sha256(key.encode()).digest())[:23])
    assert [admitted_user(cluster, gateway, f"sid={key}") for gateway in ["django", "plain"]] == ["ada", None]
    renewed = cluster.call("eu", "Rotate", sessionId=adopted, graceMs=0)["sessionId"]
    assert [admitted_user(cluster, "django", f"sid={value}") for value in [key, renewed]] == [None, "ada"]


def test_oversized_claims_are_denied_logged_and_counted(cluster: Cluster) -> None:
    (node,) = cluster.nodes
    cluster.cli("policy", "set", NAMESPACE, "--token-claims", "groups")
    session_id = log_in(cluster, "ada", setAttributes={"groups": {"text": "SECRET" * 1_000}})
    response = check(cluster, "plain", f"sid={session_id}")
    assert (response.status, response.headers["Sojourn-Reason"]) == (403, "LIMIT_EXCEEDED")
    assert node.metric("sojourn_call_errors_total", "LIMIT_EXCEEDED") == 1
    wait_until("the node has logged the size", lambda: "token claims take 6000 bytes" in node.log.read_text())
    assert not any(secret in node.log.read_text() for secret in ["SECRET", session_id])


@pytest.mark.parametrize(
    ("method", "body", "field", "message"),
    [
        ("Get", '{"options": {"loginLevelMin": 2}, "options": {}}', "body", "duplicate field `options`"),
        (
            "Get",
            '{"options": {"loginLevelMin": 2, "login_level_min": 0}}',
            "options",
            "duplicate field `loginLevelMin`",
        ),
        ("Get", r'{"options": null, "\u006fptions": {}}', "body", "duplicate field `options`"),
        ("Update", '{"changes": {"addCounters": {"SECRET": 1, "SECRET": 2}}}', "changes.add_counters", "duplicate key"),
        ("Update", '{"expectedHere": [{"name": "a", "name": "b"}]}', "expected_here", "duplicate field `name`"),
        ("Get", '{"options": {"loginLevelMin": "SECRET"}}', "options.login_level_min", "`options.loginLevelMin`"),
        ("Get", '{"options": {"consistency": "SECRET"}}', "options.consistency", "CONSISTENCY_ALL"),
        ("Get", '{"options": {"loginLevel": 1}}', "options", "unknown field `loginLevel`"),
        ("BatchGet", '{"sessionIds": "SECRET"}', "session_ids", "expected an array"),
        ("Update", '{"changes": {"setAttributes": {"SECRET": 1}}}', "changes.set_attributes.*", "expected an object"),
        ("Update", '{"expectedHere": [{"value": {"text": "", "json": "1"}}]}', "expected_here.value", "multiple"),
    ],
)
def test_json_errors_name_the_field(cluster: Cluster, method: str, body: str, field: str, message: str) -> None:
    headers = [("Sojourn-Api-Key", cluster.api_key), ("Content-Type", "application/json")]
    response = fetch(cluster.nodes[0].api_port, f"/sojourn.session.v1.SessionService/{method}", headers, body.encode())
    error = json.loads(response.body)
    assert (response.status, error["metadata"]["field"]) == (400, field)
    assert message in error["message"]
    assert b"SECRET" not in response.body


def test_map_keys_have_only_one_spelling(cluster: Cluster) -> None:
    counters = {"userId": "1", "user_id": "2"}
    created = cluster.call("eu", "Create", changes={"addCounters": counters, "setAuth": None})
    assert created["session"]["counters"] == counters


@pytest.mark.parametrize("path", ["/sojourn.session.v1.SessionService/Create", "/unknown"])
@pytest.mark.parametrize("has_key", [True, False])
def test_every_response_echoes_a_request_id_of_limited_size(cluster: Cluster, path: str, has_key: bool) -> None:
    headers = [("Sojourn-Api-Key", cluster.api_key if has_key else ""), ("Content-Type", "application/json")]
    for sent, echoed in [("a" * 64, "a" * 64), ("a" * 65, None)]:
        response = fetch(
            cluster.nodes[0].api_port, path, [*headers, ("Sojourn-Request-Id", sent)], b'{"namespace":"shop"}'
        )
        assert response.headers["Sojourn-Request-Id"] == echoed
