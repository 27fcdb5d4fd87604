"""Every way to end a session."""

import json
import os
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from tests.admission.sites import Browser, Instance
from tests.support.cluster import Cluster
from tests.support.polling import wait_until
from tests.support.web import call_api, fetch

SESSIONS = "sojourn.session.v1.SessionService"
DIRECTORY = "sojourn.directory.v1.DirectoryService"


@dataclass
class Target:
    """A session to end, and the cluster and the site through which that happens."""

    cluster: Cluster
    namespace: str
    site: Instance
    # Creates its sessions in the cluster, even if `site` does not yet.
    direct_site: Instance
    victim: Browser
    # Another device of the same user, if the ending needs one.
    caller: Browser | None

    def id_of(self, browser: Browser) -> str:
        return browser.session_id if self.site.url else self.site.prefix + browser.session_id

    def call(self, method: str, *allowed_errors: str, **fields: object) -> Any:
        request = {"namespace": self.namespace, **fields}
        response = call_api(self.cluster.nodes[0].api_port, self.cluster.api_key, method, request)
        body = json.loads(response.body)
        assert response.status == 200 or body["reason"] in allowed_errors, f"{method}: {body}"
        return body

    def has_ended(self) -> bool:
        errors = ("SESSION_NOT_FOUND", "SESSION_REVOKED")
        return "code" in self.call(f"{SESSIONS}/Get", *errors, sessionId=self.id_of(self.victim))


def log_out(target: Target) -> None:
    """On the Redis port, this is a DEL."""
    target.site.get(f"/logout/{target.victim.session_id}")


def revoke(target: Target) -> None:
    target.call(f"{SESSIONS}/Revoke", "SESSION_NOT_FOUND", sessionId=target.id_of(target.victim), reason="logout")


def end_session(target: Target) -> None:
    user = target.victim.user
    (listed,) = target.call(f"{DIRECTORY}/ListSessions", principal=user)["sessions"]
    target.call(f"{DIRECTORY}/EndSession", principal=user, sessionRef=listed["sessionRef"], reason="logout")


def log_out_globally(target: Target) -> None:
    target.call(f"{DIRECTORY}/EndAllSessions", principal=target.victim.user)


def log_out_other_devices(target: Target) -> None:
    assert target.caller
    if target.site.url:
        target.site.get("/logout-others", target.caller.cookie)
    else:
        keep = target.id_of(target.caller)
        target.call(f"{DIRECTORY}/EndAllSessions", principal=target.victim.user, keepSessionId=keep)


def erase(target: Target) -> None:
    target.call("sojourn.directory.v1.ErasureService/ErasePrincipal", principal=target.victim.user)


def log_out_at_provider(target: Target) -> None:
    provider_port = urlsplit(os.environ["PROVIDER_URL"]).port
    assert provider_port
    form = b"logout_token=" + fetch(provider_port, f"/logout-token/{target.victim.oidc_sid}").body
    headers = [("Content-Type", "application/x-www-form-urlencoded")]
    assert fetch(target.cluster.nodes[0].api_port, "/oidc/sso/backchannel-logout", headers, form).status == 200


def log_out_namespace(target: Target) -> None:
    target.call(f"{DIRECTORY}/EndNamespace")


def evict(target: Target) -> None:
    target.call(f"{DIRECTORY}/SetPolicy", policy={"sessionsMax": 1})
    Browser(target.direct_site, target.victim.user)
    assert target.has_ended()
    target.call(f"{DIRECTORY}/SetPolicy", policy={})


def tighten_policy(target: Target) -> None:
    policy = {"idleTimeoutMs": 1_000, "absoluteTimeoutMs": 1_000, "tightenAtOnce": True}
    target.call(f"{DIRECTORY}/SetPolicy", policy=policy)
    wait_until("the policy has ended the session", target.has_ended)
    target.call(f"{DIRECTORY}/SetPolicy", policy={})


def reuse_refresh_token(target: Target) -> None:
    method = "sojourn.token.v1.TokenService/Refresh"
    target.call(method, sessionId=target.id_of(target.victim), audience="shop")
    target.call(method, "SESSION_ROTATED", "SESSION_REVOKED", sessionId=target.id_of(target.victim), audience="shop")
    assert target.has_ended()


class Ending(NamedTuple):
    apply: Callable[[Target], None]
    # It acts only on a session that Sojourn has, so what arrives afterward is a stale copy.
    needs_record: bool = False
    affects_namespace: bool = False
    has_caller: bool = False


ENDINGS = {
    "logout": Ending(log_out),
    "revoke": Ending(revoke),
    "end_session": Ending(end_session, needs_record=True),
    "global_logout": Ending(log_out_globally),
    "other_devices": Ending(log_out_other_devices, has_caller=True),
    "erasure": Ending(erase),
    "oidc_logout": Ending(log_out_at_provider),
    "namespace_logout": Ending(log_out_namespace, affects_namespace=True),
    "eviction": Ending(evict, needs_record=True, affects_namespace=True),
    "tightened_policy": Ending(tighten_policy, needs_record=True, affects_namespace=True),
    "token_reuse": Ending(reuse_refresh_token, needs_record=True),
}
