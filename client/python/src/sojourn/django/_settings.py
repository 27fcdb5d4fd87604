"""Creates the client that the `SOJOURN` setting describes."""

from __future__ import annotations

import functools
import inspect

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.dispatch import receiver

from .._sync_client import Client
from ..errors import SojournError

_CAUSAL_WAIT_SECONDS = 0.5


@functools.cache
def get_client() -> Client:
    """Returns the client that the session engine uses."""
    options = getattr(settings, "SOJOURN", {})
    parameters = {name.upper(): name for name in inspect.signature(Client).parameters}
    if unknown := options.keys() - parameters.keys() - {"CAUSAL_WAIT"}:
        raise ImproperlyConfigured(f"SOJOURN has the unknown key {min(unknown)!r}")
    if not isinstance(causal_wait(), int | float) or not 0 < causal_wait() <= 60:
        raise ImproperlyConfigured("SOJOURN: CAUSAL_WAIT must be a number of seconds above 0 and up to 60")
    try:
        return Client(**{name: options[key] for key, name in parameters.items() if key in options})
    except SojournError as error:
        raise ImproperlyConfigured(f"SOJOURN: {error}") from error


def causal_wait() -> float:
    """Returns how many seconds a read waits for the user's writes from another region."""
    seconds: float = getattr(settings, "SOJOURN", {}).get("CAUSAL_WAIT", _CAUSAL_WAIT_SECONDS)
    return seconds


@receiver(setting_changed)
def _forget_client(*, setting: str, **_details: object) -> None:
    if setting == "SOJOURN":
        get_client.cache_clear()
