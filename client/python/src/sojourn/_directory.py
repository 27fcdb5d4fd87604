"""Builds the requests of the directory and erasure services."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from . import _decode as decode
from . import _encode as encode
from ._call import Call, CallOptions, Scope, WriteOptions, checked
from ._encode import Message
from .models import ErasureReceipt, Policy, PolicyPage, Receipt, SessionSummary, Wait

if TYPE_CHECKING:
    from typing_extensions import Unpack

_SERVICE = "sojourn.directory.v1.DirectoryService"
_ERASURE_SERVICE = "sojourn.directory.v1.ErasureService"


def list_sessions(scope: Scope, principal: str, **options: Unpack[CallOptions]) -> Call[list[SessionSummary]]:
    """Lists a principal's sessions, newest login first."""
    return Call(
        f"{_SERVICE}/ListSessions",
        {"namespace": scope.namespace, "principal": principal},
        lambda response: [decode.summary(session) for session in response["sessions"]],
        checked(options, CallOptions),
    )


def end_session(
    scope: Scope,
    principal: str,
    ref: str,
    *,
    reason: str = "logout",
    wait: Wait | None = None,
    **options: Unpack[WriteOptions],
) -> Call[Receipt]:
    """Revokes one of the sessions that `list_sessions` returned."""
    fields = {"principal": principal, "sessionRef": encode.opaque(ref), "reason": reason, "wait": encode.wait(wait)}
    return scope.write(f"{_SERVICE}/EndSession", fields, decode.receipt, options)


def end_all_sessions(
    scope: Scope,
    principal: str,
    *,
    keep: str | None = None,
    keep_may_be_in_previous_store: bool = False,
    wait: Wait | None = None,
    **options: Unpack[WriteOptions],
) -> Call[Receipt]:
    """Global logout: revokes all of a principal's sessions, except for the one with the ID `keep`.

    An unknown `keep` is an error, unless `keep_may_be_in_previous_store` is set during a switch from another store.
    """
    fields = {
        "principal": principal,
        "keepSessionId": keep,
        # Older nodes reject the field even if it is false.
        "keepMayBeInPreviousStore": keep_may_be_in_previous_store or None,
        "wait": encode.wait(wait),
    }
    return scope.write(f"{_SERVICE}/EndAllSessions", fields, decode.receipt, options, is_idempotent=False)


def end_namespace(scope: Scope, *, wait: Wait | None = None, **options: Unpack[WriteOptions]) -> Call[Receipt]:
    """Revokes every session in the client's namespace."""
    fields = {"wait": encode.wait(wait)}
    return scope.write(f"{_SERVICE}/EndNamespace", fields, decode.receipt, options, is_idempotent=False)


def logout_receipt(
    _scope: Scope, token: str, *, wait: Wait | None = None, **options: Unpack[CallOptions]
) -> Call[Receipt]:
    """Reports which regions have applied an `end_session`, `end_all_sessions` or `end_namespace`."""
    message = {"token": encode.opaque(token), "wait": encode.wait(wait)}
    return Call(f"{_SERVICE}/Receipt", message, decode.receipt, checked(options, CallOptions))


def erase_principal(scope: Scope, principal: str, **options: Unpack[WriteOptions]) -> Call[ErasureReceipt]:
    """Logs a principal out globally, and starts to remove their name, devices and session content from every node."""
    method = f"{_ERASURE_SERVICE}/ErasePrincipal"
    return scope.write(method, {"principal": principal}, decode.erasure_receipt, options, is_idempotent=False)


def erasure_receipt(scope: Scope, token: str, **options: Unpack[CallOptions]) -> Call[ErasureReceipt]:
    """Reports how far an `erase_principal` has progressed in each region. It does not wait."""
    message = {"namespace": scope.namespace, "token": token}
    return Call(f"{_ERASURE_SERVICE}/GetErasureReceipt", message, decode.erasure_receipt, checked(options, CallOptions))


def get_policy(scope: Scope, **options: Unpack[CallOptions]) -> Call[Policy]:
    """Returns the policy of the client's namespace."""
    return Call(f"{_SERVICE}/GetPolicy", {"namespace": scope.namespace}, decode.policy, checked(options, CallOptions))


def set_policy(
    scope: Scope,
    policy: Policy,
    *,
    preset: Literal["aal1", "aal2", "aal3"] | None = None,
    **options: Unpack[WriteOptions],
) -> Call[Policy]:
    """Replaces the whole policy of the client's namespace. The settings in `policy` override the preset."""
    claims = None if policy.token_claims is None else {"attributes": encode.items(policy.token_claims)}
    fields = {"preset": preset, "policy": encode.policy(policy), "tokenClaims": claims}
    return scope.write(f"{_SERVICE}/SetPolicy", fields, decode.policy, options)


def list_policies(
    _scope: Scope, *, page_size: int | None = None, page_token: str = "", **options: Unpack[CallOptions]
) -> Call[PolicyPage]:
    """Returns one page of the policies of all namespaces."""

    def convert(response: Message) -> PolicyPage:
        policies = {entry["namespace"]: decode.policy(entry) for entry in response["policies"]}
        return PolicyPage(policies, decode.opaque(response["nextPageToken"]))

    message = {"policiesMax": page_size, "pageToken": encode.opaque(page_token)}
    return Call(f"{_SERVICE}/ListPolicies", message, convert, checked(options, CallOptions))
