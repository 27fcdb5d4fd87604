"""Asks the nodes whether a logout has ended a session of the previous engine.

Such a session counts as older than every logout, except those that its login proof shows it to follow.
"""

from __future__ import annotations

import functools
import logging
from typing import Any

from .. import _encode as encode
from .._call import Call
from .._encode import Message
from ..errors import UnsupportedRequestError
from . import _fields, _keys
from ._previous import PreviousRecord
from ._settings import get_client

_SERVICE = "sojourn.directory.v1.AdoptionService"
_CLAIMS = ("oidc_iss", "oidc_sid", "oidc_sub")
_logger = logging.getLogger("sojourn.django")


def issue_proof(user: str | None) -> str | None:
    """Returns `None` if the node is too old."""
    response = _send("IssueLoginProof", {"principal": user or ""})
    return None if response is None else response["loginProof"]


def claims(session: PreviousRecord) -> _fields.Fields:
    return {name: session.fields[name] for name in _CLAIMS if name in session.fields}


def check(session: PreviousRecord, serializer: type[Any]) -> str | None:
    """Raises `SessionGoneError` if the session has ended.

    Returns the proof for a renewal, which keeps the login's age, or `None` if the node is too old to check.
    """
    changes = encode.changes(None, increment=None, add_members=None, login=session.user, device="")
    changes["setAttributes"] = _fields.encode(claims(session), serializer)
    message = {"sessionId": _keys.session_id(session.key), "changes": changes, "loginProof": session.proof}
    response = _send("CheckPreviousSession", message)
    if response is None:
        _warn_once_about_old_nodes()
        return None
    return str(response["renewalProof"])


def _send(method: str, fields: Message) -> Message | None:
    client = get_client()
    try:
        return client._run(Call(f"{_SERVICE}/{method}", {"namespace": client.namespace, **fields}, dict, {}))
    except UnsupportedRequestError:
        return None


@functools.cache
def _warn_once_about_old_nodes() -> None:
    _logger.warning("upgrade the Sojourn nodes: until then, logouts can miss the sessions in PREVIOUS_ENGINE")
