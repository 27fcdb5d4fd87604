"""Compares the forwarder's PostgreSQL view with what `Get` returns."""

import base64
import json
from collections.abc import Iterable
from datetime import datetime
from typing import Any

from tests.support.databases import Database
from tests.support.polling import DEADLINE_S, wait_until
from tests.support.protos import SESSIONS, GrpcClient

BATCH_SIZE = 10
ENDED = {"SESSION_REVOKED", "SESSION_NOT_FOUND"}
TIMESTAMP_MS_MAX = 253_402_214_400_000
TIME_FIELDS = {
    "created_at": "createdAtMs",
    "last_seen_at": "lastSeenMs",
    "expires_at": "expiresAtMs",
    "absolute_deadline": "absoluteDeadlineMs",
}


def key_of(session: Any) -> str:
    return base64.b64decode(session["feedKey"]).hex()


def _from_session(session: Any) -> dict[str, Any]:
    auth = session.get("auth")
    return {
        "principal": (auth and auth["principal"]) or None,
        "login": auth and (auth["level"], auth["roles"], auth["methods"], int(auth["authTimeMs"])),
        "times": [min(int(session[field]), TIMESTAMP_MS_MAX) for field in TIME_FIELDS.values()],
        # The feed omits the name of a Redis key, because it contains the session ID.
        "attributes": {name: value for name, value in session["attributes"].items() if name != "redis.key"},
        "counters": {name: int(value) for name, value in session["counters"].items()},
        "sets": {name: set(value["members"]) for name, value in session["sets"].items()},
    }


def _to_wire_value(value: Any) -> Any:
    if "json" in value:
        compact = json.dumps(value["json"], separators=(",", ":"), sort_keys=True, ensure_ascii=False)
        return {"json": value.get("json_text", compact)}
    return {"data": value["data_base64"]} if "data_base64" in value else value


def _from_row(row: Any) -> dict[str, Any]:
    content = json.loads(row["content_exact"]) if row["content_exact"] else row["content"]
    assert content, f"{row['key']} has no content"
    auth = content["auth"]
    return {
        "principal": bytes.fromhex(row["principal_exact"][2:]).decode() if row["principal_exact"] else row["principal"],
        "login": auth and (auth["level"], auth["roles"], auth["methods"], auth["auth_time_ms"]),
        "times": [round(datetime.fromisoformat(row[column]).timestamp() * 1_000) for column in TIME_FIELDS],
        "attributes": {name: _to_wire_value(value) for name, value in content["attributes"].items()},
        "counters": content["counters"],
        "sets": {name: set(members) for name, members in content["sets_base64"].items()},
    }


def get_live_sessions(client: GrpcClient, namespace: str, session_ids: Iterable[str]) -> dict[str, Any]:
    ids = sorted(session_ids)
    live = {}
    for start in range(0, len(ids), BATCH_SIZE):
        request = {"namespace": namespace, "sessionIds": ids[start : start + BATCH_SIZE]}
        for result in client(f"{SESSIONS}/BatchGet", request, DEADLINE_S)["results"]:
            if "found" in result:
                live[key_of(result["found"]["session"])] = _from_session(result["found"]["session"])
            else:
                assert result["error"]["reason"] in ENDED, result
    return live


def wait_for_equal_view(database: Database, client: GrpcClient, namespace: str, session_ids: Iterable[str]) -> int:
    """Returns the number of live sessions. The forwarder must use `--values`."""
    rows: list[Any] = []

    def compare() -> bool:
        rows[:] = database.rows(f"SELECT * FROM sojourn.live_sessions WHERE namespace = '{namespace}'")
        view = {row["key"]: _from_row(row) for row in rows}
        assert len(view) == len(rows), "a key has two live generations"
        assert view == get_live_sessions(client, namespace, session_ids)
        return True

    wait_until("the live view equals what Get returns", compare, interval=0.1, ignore=(AssertionError,))
    return len(rows)
