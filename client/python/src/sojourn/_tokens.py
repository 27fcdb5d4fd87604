"""Builds the requests of the token service."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from . import _call
from . import _decode as decode
from . import _encode as encode
from ._call import Call, CallOptions, CausalOptions, Effect, Scope, checked
from ._encode import Message
from .models import AccessToken, Duration, KeySet

if TYPE_CHECKING:
    from typing_extensions import Unpack

_SERVICE = "sojourn.token.v1.TokenService"


class TokenOptions(CausalOptions, total=False):
    lifetime: Duration | None
    key_thumbprint: str | None
    certificate_thumbprint: str | None


def mint_token(scope: Scope, session_id: str, audience: str, **options: Unpack[TokenOptions]) -> Call[AccessToken]:
    """Issues an access token for a live session that has a login."""

    def convert(response: Message) -> AccessToken:
        return AccessToken(
            token=response["accessToken"],
            expires_at=decode.timestamp(response["expiresAtMs"]),
            session_id=response["sessionId"] or session_id,
            causal_token=decode.opaque(response["causalToken"]),
        )

    message = {
        "namespace": scope.namespace,
        "sessionId": session_id,
        "audience": audience,
        "lifetimeMs": encode.milliseconds(options.get("lifetime")),
        "keyThumbprint": options.get("key_thumbprint"),
        "certificateThumbprint": options.get("certificate_thumbprint"),
        "causalToken": scope.causal_token(options, session_id),
    }
    return Call(f"{_SERVICE}/Mint", message, convert, checked(options, TokenOptions), session_id=session_id)


def refresh_token(
    scope: Scope,
    session_id: str,
    audience: str,
    *,
    idempotency_key: bytes | None = None,
    **options: Unpack[TokenOptions],
) -> Call[AccessToken]:
    """Issues an access token and rotates the session ID. Reusing the old ID revokes the session."""
    mint = mint_token(scope, session_id, audience, **options)
    message = {**mint.message, "idempotencyKey": _call.idempotency_key(idempotency_key)}
    return replace(mint, method=f"{_SERVICE}/Refresh", message=message, effect=Effect.IDEMPOTENT_WRITE)


def introspect_token(scope: Scope, token: str, **options: Unpack[CallOptions]) -> Call[dict[str, Any] | None]:
    """Returns the claims of an access token, or `None` if the token is invalid or its session has ended."""
    return Call(
        f"{_SERVICE}/Introspect",
        {"namespace": scope.namespace, "accessToken": token},
        lambda response: json.loads(response["claims"]) if response["active"] else None,
        checked(options, CallOptions),
    )


def get_keys(_scope: Scope, **options: Unpack[CallOptions]) -> Call[KeySet]:
    """Returns the public keys that verify access tokens, and their issuer."""
    return Call(
        f"{_SERVICE}/GetKeys",
        {},
        lambda response: KeySet(json.loads(response["jwks"]), response["issuer"]),
        checked(options, CallOptions),
    )
