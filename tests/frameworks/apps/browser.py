"""A browser whose requests go from one region to the next."""

from __future__ import annotations

from collections.abc import Callable

PAGES = ("login", "me", "count", "count", "me", "logout", "me", "login")


def browse(ask: Callable[[str, int], str], late: Callable[[Callable[[], str]], str]) -> None:
    """Asks for all pages and prints what they showed. `late` plays a request that ends after another one."""
    told = [f"{page}={ask(page, turn)}" for turn, page in enumerate(PAGES)]
    told.append(f"late={late(lambda: ask('logout', 1))}")
    told.append(f"me={ask('me', 0)}")
    print(*told)
