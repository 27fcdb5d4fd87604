"""Builds the requests of the session service."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any

from . import _decode as decode
from . import _encode as encode
from ._call import Call, CallOptions, Effect, ReadOptions, Scope, WriteOptions, checked
from ._encode import Members, Message
from .errors import SojournError
from .models import Duration, Login, Receipt, Revocation, Session, Touched, Wait

if TYPE_CHECKING:
    from typing_extensions import Unpack

SERVICE = "sojourn.session.v1.SessionService"


def _session_with_new_id(response: Message) -> Session:
    return decode.session(response, response["sessionId"])


def create(
    scope: Scope,
    attributes: Mapping[str, Any] | None = None,
    *,
    login: Login | str | None = None,
    device: str = "",
    counters: Mapping[str, int] | None = None,
    sets: Members | None = None,
    idle_timeout: Duration | None = None,
    absolute_timeout: Duration | None = None,
    clamp_timeouts: bool = False,
    short_id: bool = False,
    adopted_id: str | None = None,
    switched_at: datetime | None = None,
    login_proof: str | None = None,
    **options: Unpack[WriteOptions],
) -> Call[Session]:
    """Creates a session. Keep its `id`, which cannot be retrieved later.

    With `switched_at`, it adopts `adopted_id` from a store that the application stopped using at that time.
    Every logout then applies to the session, except those that precede its `login_proof`.
    """
    fields = {
        # Older nodes reject the field even if it is false.
        "shortId": short_id or None,
        "adoptedSessionId": adopted_id,
        "switchedAtMs": None if switched_at is None else int(switched_at.timestamp() * 1000),
        "loginProof": login_proof,
        "idleTimeoutMs": encode.milliseconds(idle_timeout),
        "absoluteTimeoutMs": encode.milliseconds(absolute_timeout),
        "clampTimeouts": clamp_timeouts,
        "changes": encode.changes(attributes, increment=counters, add_members=sets, login=login, device=device),
    }
    # With a generated ID, a repeated request only leaves an unused session. A repeated adoption changes nothing.
    is_idempotent = not adopted_id or switched_at is not None
    call = scope.write(f"{SERVICE}/Create", fields, _session_with_new_id, options, is_idempotent=is_idempotent)
    call.generates_id = not adopted_id
    if login and not adopted_id:
        # That session would count toward the user's session limit, and could evict one that is in use.
        call.effect = Effect.UNREPEATABLE_WRITE
    return call


def get(scope: Scope, session_id: str, *, touch: bool = False, **options: Unpack[ReadOptions]) -> Call[Session]:
    """Reads a session, or raises `SessionGoneError`. Extends the idle timeout only with `touch`."""
    read_options = {**scope.read_options(options, session_id), "touch": touch}
    return Call(
        f"{SERVICE}/Get",
        {"namespace": scope.namespace, "sessionId": session_id, "options": read_options},
        lambda response: decode.session(response, session_id),
        checked(options, ReadOptions),
        session_id=session_id,
    )


def batch_get(
    scope: Scope, session_ids: Iterable[str], **options: Unpack[ReadOptions]
) -> Call[list[Session | SojournError]]:
    """Reads up to 256 sessions, and returns a session or an error for each. Sends no remembered causal token."""
    ids = encode.items(session_ids)

    def convert(response: Message) -> list[Session | SojournError]:
        return [
            decode.session(result["found"], session_id) if "found" in result else decode.error(result["error"])
            for session_id, result in zip(ids, response["results"], strict=True)
        ]

    message = {"namespace": scope.namespace, "sessionIds": ids, "options": scope.read_options(options)}
    return Call(f"{SERVICE}/BatchGet", message, convert, checked(options, ReadOptions))


def update(
    scope: Scope,
    session_id: str,
    attributes: Mapping[str, Any] | None = None,
    *,
    expect: Mapping[str, Any] | None = None,
    expect_absent: Iterable[str] = (),
    remove: Iterable[str] = (),
    increment: Mapping[str, int] | None = None,
    add_members: Members | None = None,
    remove_members: Members | None = None,
    login: Login | str | None = None,
    device: str = "",
    touch: bool = False,
    idle_timeout: Duration | None = None,
    exact_deadline: bool = False,
    **options: Unpack[WriteOptions],
) -> Call[Session]:
    """Applies changes atomically, and returns the changed session. `expect` and `expect_absent` are conditions."""
    conditions: list[Message] = [{"name": name, "value": encode.value(item)} for name, item in (expect or {}).items()]
    conditions += [{"name": name} for name in encode.items(expect_absent)]
    changes = encode.changes(
        attributes,
        remove=remove,
        increment=increment,
        add_members=add_members,
        remove_members=remove_members,
        login=login,
        device=device,
    )
    fields = {
        "changes": changes,
        "expectedHere": conditions,
        "touch": touch,
        "idleTimeoutMs": encode.milliseconds(idle_timeout),
        "exactDeadline": exact_deadline,
        "returnSession": True,
    }
    return scope.write(
        f"{SERVICE}/Update",
        fields,
        lambda response: decode.session(response, session_id),
        options,
        is_idempotent=not (increment or conditions),
        session_id=session_id,
    )


def touch(
    scope: Scope,
    session_id: str,
    *,
    idle_timeout: Duration | None = None,
    exact_deadline: bool = False,
    **options: Unpack[WriteOptions],
) -> Call[Touched]:
    """Extends the idle timeout, and optionally changes it."""

    def convert(response: Message) -> Touched:
        return Touched(decode.timestamp(response["expiresAtMs"]), decode.opaque(response["causalToken"]))

    fields = {"idleTimeoutMs": encode.milliseconds(idle_timeout), "exactDeadline": exact_deadline}
    return scope.write(f"{SERVICE}/Touch", fields, convert, options, session_id=session_id)


def rotate(
    scope: Scope,
    session_id: str,
    attributes: Mapping[str, Any] | None = None,
    *,
    remove: Iterable[str] = (),
    increment: Mapping[str, int] | None = None,
    add_members: Members | None = None,
    remove_members: Members | None = None,
    grace: Duration | None = None,
    end_if_replaced: bool = False,
    short_id: bool = False,
    touch: bool = False,
    login: Login | str | None = None,
    device: str = "",
    **options: Unpack[WriteOptions],
) -> Call[Session]:
    """Gives a session a new ID, and applies changes in the same write. The absolute deadline does not move."""
    fields = {
        "graceMs": encode.milliseconds(grace),
        "endIfReplaced": end_if_replaced,
        "shortId": short_id or None,
        "touch": touch,
        "returnSession": True,
        "changes": encode.changes(
            attributes,
            remove=remove,
            increment=increment,
            add_members=add_members,
            remove_members=remove_members,
            login=login,
            device=device,
        ),
    }
    return scope.write(
        f"{SERVICE}/Rotate", fields, _session_with_new_id, options, is_idempotent=not increment, session_id=session_id
    )


def revoke(
    scope: Scope,
    session_id: str,
    *,
    reason: str = "logout",
    wait: Wait | None = None,
    **options: Unpack[WriteOptions],
) -> Call[Revocation]:
    """Ends a session permanently, in every region. Revoking a session twice is not an error."""

    def convert(response: Message) -> Revocation:
        revoked_at = decode.timestamp(response["revokedAtMs"])
        token = decode.opaque(response["causalToken"])
        return Revocation(revoked_at, response["reason"], decode.receipt(response), token)

    # A revocation wins over all other writes, so it need not wait for those of the remembered token.
    options["causal_token"] = options.get("causal_token") or ""
    fields = {"reason": reason, "wait": encode.wait(wait)}
    return scope.write(f"{SERVICE}/Revoke", fields, convert, options, session_id=session_id)


def receipt(
    scope: Scope, session_id: str, token: str, *, wait: Wait | None = None, **options: Unpack[CallOptions]
) -> Call[Receipt]:
    """Reports which regions have applied a `revoke`, given the token of its receipt."""
    message = {
        "namespace": scope.namespace,
        "sessionId": session_id,
        "token": encode.opaque(token),
        "wait": encode.wait(wait),
    }
    return Call(f"{SERVICE}/Receipt", message, decode.receipt, checked(options, CallOptions))
