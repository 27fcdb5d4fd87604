"""The blocking requests that learn a cluster's routes, and verify its nodes."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence

from . import _decode as decode
from ._config import Endpoint
from ._routes import RouteTable
from ._steps import REQUEST_ID_HEADER, Attempt, Failure, Outcome, Reply
from ._urllib3 import BlockingTransport

_TIMEOUT_SECONDS = 2.0


def fetch_routes(
    transport: BlockingTransport, configured: Sequence[Endpoint], api_key: str, table: RouteTable
) -> RouteTable:
    """Returns the table that follows `table`, or that one itself if no node has responded.

    It asks only the configured URLs, because they decide the region, also when it returns after an outage.
    """
    for source in configured:
        outcome = _get(transport, source, "/routes", {"Authorization": f"Bearer {api_key}"})
        if isinstance(outcome, Failure) or outcome.status >= 500:
            continue
        if outcome.status == 429:
            break
        return _decode_routes(table, source, outcome) or RouteTable()
    return table


def _decode_routes(table: RouteTable, source: Endpoint, reply: Reply) -> RouteTable | None:
    return decode.response(reply.body, lambda message: table.updated(source, message)) if reply.status == 200 else None


def verify(transport: BlockingTransport, node: Endpoint, source: Endpoint) -> Endpoint | None:
    """Returns how to reach `node` if its address leads to it, and it is ready. This does not send the API key."""
    outcome = _get(transport, node, "/routes/node", {})
    if isinstance(outcome, Failure) and outcome.is_certificate_rejected and node.host != source.host:
        # The nodes may share a certificate for the name of their load balancer.
        node = node._replace(tls_name=source.host)
        outcome = _get(transport, node, "/routes/node", {})
    if isinstance(outcome, Failure) or outcome.status != 200:
        return None
    return node if decode.response(outcome.body, lambda message: message["id"]) == node.node_id else None


def _get(transport: BlockingTransport, node: Endpoint, path: str, headers: dict[str, str]) -> Outcome:
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    request_id = os.urandom(12).hex()
    headers = {"Host": node.authority, REQUEST_ID_HEADER: request_id, **headers}
    return transport.send(Attempt(node, "GET", path, request_id, headers, b"", deadline, deadline, False))
