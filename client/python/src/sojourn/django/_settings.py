"""Validates the `SOJOURN` setting, and creates what it describes."""

from __future__ import annotations

import contextlib
import functools
import inspect
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from django.conf import settings
from django.contrib.sessions.backends import signed_cookies
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.dispatch import receiver
from django.utils.dateparse import parse_datetime
from django.utils.module_loading import import_string

from .._sync_client import Client
from ..errors import SojournError
from ._previous import PreviousEngine

_CAUSAL_WAIT_SECONDS = 0.5
_PREVIOUS_TIMEOUT_SECONDS = 2.0
_ENGINE_KEYS = {"CAUSAL_WAIT", "SHORT_KEYS", "PREVIOUS_ENGINE", "PREVIOUS_TIMEOUT", "SWITCH_AT"}


@dataclass(frozen=True)
class Options:
    causal_wait: float
    """How many seconds a read waits for the user's writes from another region."""
    short_keys: bool
    previous: PreviousEngine | None


@functools.cache
def get_client() -> Client:
    """Returns the client that the session engine uses."""
    options = getattr(settings, "SOJOURN", {})
    parameters = {name.upper(): name for name in inspect.signature(Client).parameters}
    if unknown := options.keys() - parameters.keys() - _ENGINE_KEYS:
        raise ImproperlyConfigured(f"SOJOURN has the unknown key {min(unknown)!r}")
    try:
        return Client(**{name: options[key] for key, name in parameters.items() if key in options})
    except SojournError as error:
        raise ImproperlyConfigured(f"SOJOURN: {error}") from error


@functools.cache
def get_options() -> Options:
    options = getattr(settings, "SOJOURN", {})
    short_keys = options.get("SHORT_KEYS", True)
    if not isinstance(short_keys, bool):
        raise ImproperlyConfigured("SOJOURN: SHORT_KEYS must be True or False")
    causal_wait = _seconds("CAUSAL_WAIT", options.get("CAUSAL_WAIT", _CAUSAL_WAIT_SECONDS))
    return Options(causal_wait, short_keys, _previous_engine(options))


def _seconds(name: str, value: object) -> float:
    if not isinstance(value, int | float) or not 0 < value <= 60:
        raise ImproperlyConfigured(f"SOJOURN: {name} must be a number of seconds above 0 and up to 60")
    return value


def _previous_engine(options: Mapping[str, Any]) -> PreviousEngine | None:
    name = options.get("PREVIOUS_ENGINE")
    switch_at = options.get("SWITCH_AT")
    if name is None and switch_at is None:
        return None
    try:
        store_class = import_string(f"{name}.SessionStore")
    except ImportError as error:
        raise ImproperlyConfigured("SOJOURN: PREVIOUS_ENGINE must be the previous SESSION_ENGINE") from error
    if issubclass(store_class, (signed_cookies.SessionStore, import_string("sojourn.django.SessionStore"))):
        raise ImproperlyConfigured(
            f"SOJOURN: PREVIOUS_ENGINE cannot be {name}: it must store sessions under Django's keys, "
            "as db, cache, cached_db and file do"
        )
    if isinstance(switch_at, str):
        with contextlib.suppress(ValueError):
            switch_at = parse_datetime(switch_at)
    if not isinstance(switch_at, datetime) or switch_at.utcoffset() is None:
        raise ImproperlyConfigured("SOJOURN: SWITCH_AT must be an aware datetime, or an ISO 8601 time with an offset")
    timeout = options.get("PREVIOUS_TIMEOUT", _PREVIOUS_TIMEOUT_SECONDS)
    return PreviousEngine(store_class, switch_at, None if timeout is None else _seconds("PREVIOUS_TIMEOUT", timeout))


@receiver(setting_changed)
def _forget_settings(*, setting: str, **_details: object) -> None:
    if setting == "SOJOURN":
        get_client.cache_clear()
        get_options.cache_clear()
