"""Extends Django's session middleware with the causal cookie."""

from __future__ import annotations

import re
from typing import Any

from django.conf import settings
from django.contrib.auth import SESSION_KEY as USER_FIELD
from django.contrib.sessions import middleware
from django.core.exceptions import ImproperlyConfigured
from django.http import HttpRequest, HttpResponse

from ._settings import get_client
from ._store import SessionStore

_DEVICE_BYTES_MAX = 128


def _causal_cookie_name() -> str:
    return f"{settings.SESSION_COOKIE_NAME}-causal"


class SessionMiddleware(middleware.SessionMiddleware):
    """Replaces `django.contrib.sessions.middleware.SessionMiddleware`.

    It carries the causal token in a second cookie, and keeps late responses from overwriting a newer session cookie.
    """

    def __init__(self, get_response: Any) -> None:
        super().__init__(get_response)
        if not issubclass(self.SessionStore, SessionStore):
            raise ImproperlyConfigured('sojourn.django.SessionMiddleware needs SESSION_ENGINE = "sojourn.django"')
        # Report invalid settings at startup.
        get_client()

    def process_request(self, request: HttpRequest) -> None:
        super().process_request(request)
        session = request.session
        if isinstance(session, SessionStore):
            session.has_cookie = True
            session.causal_token = request.COOKIES.get(_causal_cookie_name()) or None
            session.device = re.sub("[^ -~]", "?", request.META.get("HTTP_USER_AGENT", "")[:_DEVICE_BYTES_MAX])

    def process_response(self, request: HttpRequest, response: HttpResponse) -> HttpResponse:
        response = super().process_response(request, response)
        session = getattr(request, "session", None)
        cookie = response.cookies.get(settings.SESSION_COOKIE_NAME)
        if cookie is None or not isinstance(session, SessionStore):
            return response
        if cookie.value or _causal_cookie_name() in request.COOKIES:
            # The causal cookie shares all attributes of the session cookie, and is deleted with it.
            response.cookies[_causal_cookie_name()] = (cookie.value and session.causal_token) or ""
            response.cookies[_causal_cookie_name()].update(cookie)

        # A concurrent login may have given the browser a new session, which this response must leave in place.
        is_unchanged = cookie.value == request.COOKIES.get(settings.SESSION_COOKIE_NAME)
        would_log_out = session.overlaps_renewal and USER_FIELD not in session
        if would_log_out or (not cookie.value and session.was_ended_by_other_request):
            del response.cookies[settings.SESSION_COOKIE_NAME]
            response.cookies.pop(_causal_cookie_name(), None)
        elif (
            cookie.value and is_unchanged and not (session.needs_cookie_renewal or settings.SESSION_SAVE_EVERY_REQUEST)
        ):
            del response.cookies[settings.SESSION_COOKIE_NAME]
        return response
