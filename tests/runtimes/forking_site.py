"""Responds with the user of the session in the query string. It connects at import time, before a server forks."""

import asyncio
from collections.abc import Callable
from typing import Any

import sojourn

client = sojourn.Client(timeout=60, attempt_timeout=10)
async_client = sojourn.AsyncClient(timeout=60, attempt_timeout=10)
client.get_policy()


def wsgi(request: dict[str, Any], respond: Callable[..., object]) -> list[bytes]:
    user = client.get(request["QUERY_STRING"]).login.principal
    respond("200 OK", [])
    return [user.encode()]


async def asgi(scope: dict[str, Any], _receive: object, send: Callable[..., Any]) -> None:
    session_id = scope["query_string"].decode()
    sessions = await asyncio.gather(async_client.get(session_id), asyncio.to_thread(client.get, session_id))
    users = {session.login.principal for session in sessions}
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": ",".join(users).encode()})
