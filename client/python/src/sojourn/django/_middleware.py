"""Extends Django's session middleware with the causal and interim cookies."""

from __future__ import annotations

import re
from http import HTTPStatus
from http.cookies import Morsel
from typing import Any

from django.conf import settings
from django.contrib.auth import SESSION_KEY as USER_FIELD
from django.contrib.sessions import middleware
from django.core.exceptions import ImproperlyConfigured
from django.http import HttpRequest, HttpResponse
from django.utils.cache import patch_vary_headers

from ._browser import DEVICE_BYTES_MAX
from ._settings import get_client, get_options
from ._store import SessionStore

_NOT_PRINTABLE = re.compile("[^ -~]")
_CAUSAL_SUFFIX = "-causal"
_INTERIM_SUFFIX = "-interim"


class SessionMiddleware(middleware.SessionMiddleware):
    """Replaces `django.contrib.sessions.middleware.SessionMiddleware`.

    It carries the causal token in a second cookie, and never gives up a session cookie that may still be valid.
    """

    def __init__(self, get_response: Any) -> None:
        super().__init__(get_response)
        if not issubclass(self.SessionStore, SessionStore):
            raise ImproperlyConfigured('sojourn.django.SessionMiddleware needs SESSION_ENGINE = "sojourn.django"')
        # Report invalid settings at startup.
        get_client()
        get_options()

    def process_request(self, request: HttpRequest) -> None:
        super().process_request(request)
        session = request.session
        if isinstance(session, SessionStore):
            browser = session._browser
            browser.is_awaiting_response = True
            browser.continued_key = session.session_key
            browser.causal_token = request.COOKIES.get(settings.SESSION_COOKIE_NAME + _CAUSAL_SUFFIX) or None
            browser.interim_key = request.COOKIES.get(settings.SESSION_COOKIE_NAME + _INTERIM_SUFFIX) or None
            browser.device = _NOT_PRINTABLE.sub("?", request.META.get("HTTP_USER_AGENT", "")[:DEVICE_BYTES_MAX])
            if session.session_key is None:
                session._session_key = browser.interim_key

    def process_response(self, request: HttpRequest, response: HttpResponse) -> HttpResponse:
        session = getattr(request, "session", None)
        if not isinstance(session, SessionStore):
            return super().process_response(request, response)
        session._restore_rolled_back_renewals()
        if response.status_code < HTTPStatus.INTERNAL_SERVER_ERROR:
            # Django does not save a session that has neither fields nor a key.
            session._end_unreachable_if_cleared()
        browser = session._browser
        browser.is_awaiting_response = False
        browser.is_receiving_cookie = True
        try:
            response = super().process_response(request, response)
        finally:
            browser.is_receiving_cookie = False

        name = settings.SESSION_COOKIE_NAME
        if response.status_code >= HTTPStatus.INTERNAL_SERVER_ERROR:
            _set_renewed_cookie(request, response, session)
        cookie = response.cookies.get(name)
        if cookie is not None and cookie.value:
            _send_key(request, response, session, cookie)
        elif cookie is not None and (browser.unreachable_key or browser.was_ended_by_other_request):
            # The session may be alive, or a concurrent login may have given the browser a new one.
            del response.cookies[name]

        is_cookie_written = name in response.cookies
        if is_cookie_written or browser.has_unusable_token:
            _delete_unless_set(request, response, name + _CAUSAL_SUFFIX)
        if is_cookie_written or (session.accessed and session.session_key != browser.interim_key):
            _delete_unless_set(request, response, name + _INTERIM_SUFFIX)
        return response


def _set_renewed_cookie(request: HttpRequest, response: HttpResponse, session: SessionStore) -> None:
    """Django sets no cookie after a server error, although a renewal has already invalidated the old key."""
    key = session.session_key
    is_renewed = key == session._browser.continued_key != request.COOKIES.get(settings.SESSION_COOKIE_NAME)
    if key is None or not is_renewed or key in session._ended_keys:
        return
    patch_vary_headers(response, ("Cookie",))
    response.set_cookie(
        settings.SESSION_COOKIE_NAME,
        key,
        max_age=None if session.get_expire_at_browser_close() else session.get_expiry_age(),
        path=settings.SESSION_COOKIE_PATH,
        domain=settings.SESSION_COOKIE_DOMAIN,
        secure=settings.SESSION_COOKIE_SECURE,
        httponly=settings.SESSION_COOKIE_HTTPONLY,
        samesite=settings.SESSION_COOKIE_SAMESITE,
    )


def _send_key(request: HttpRequest, response: HttpResponse, session: SessionStore, cookie: Morsel[str]) -> None:
    """Adjusts the session cookie that Django has set after a save."""
    browser = session._browser
    if token := session.causal_token:
        _set_companion(response, cookie, _CAUSAL_SUFFIX, token)
    is_unchanged = cookie.value == request.COOKIES.get(cookie.key)
    if browser.unreachable_key or (browser.overlaps_key_change and USER_FIELD not in session):
        _set_companion(response, cookie, _INTERIM_SUFFIX, cookie.value)
        del response.cookies[cookie.key]
    elif is_unchanged and not (browser.needs_cookie_renewal or settings.SESSION_SAVE_EVERY_REQUEST):
        # A concurrent login may have given the browser a new session, which this response must leave in place.
        del response.cookies[cookie.key]


def _set_companion(response: HttpResponse, cookie: Morsel[str], suffix: str, value: str) -> None:
    """Sets a cookie with all attributes of the session cookie. Keys and tokens need no quoting."""
    companion = cookie.copy()
    companion.set(cookie.key + suffix, value, value)
    response.cookies[companion.key] = companion


def _delete_unless_set(request: HttpRequest, response: HttpResponse, name: str) -> None:
    if name in request.COOKIES and name not in response.cookies:
        response.delete_cookie(
            name, settings.SESSION_COOKIE_PATH, settings.SESSION_COOKIE_DOMAIN, settings.SESSION_COOKIE_SAMESITE
        )
