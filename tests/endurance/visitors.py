"""What people do on the sites. Copies of their old cookies keep returning, as a thief's would."""

import itertools
import random
import threading
from collections import deque
from concurrent.futures import ThreadPoolExecutor

from tests.endurance.browsers import Browser, Web
from tests.endurance.history import REGIONS, SITES, Action, Request

VISITORS_PER_SITE = 6
LOYAL_VISITORS_PER_SITE = 2
BROWSERS_PER_VISITOR = 6
USERS_PER_VISITOR = 4
PAUSE_S = 0.8
TRAVEL_SHARE = 0.25
RECENT_COOKIES = 5
RACE_WEIGHT_IN_PARTITION = 6

# Django's users are numbers.
_user_numbers = itertools.count(1_000_000)


class Visitor:
    """A few users who share some browsers. A loyal visitor stays logged in until the absolute deadline."""

    def __init__(self, web: Web, site: str, lifetime_s: float, seed: str, *, is_loyal: bool) -> None:
        self.web = web
        self.site = site
        self.lifetime_s = lifetime_s
        self.random = random.Random(seed)
        self.is_loyal = is_loyal
        self.users = [str(next(_user_numbers)) for _ in range(USERS_PER_VISITOR)]
        self.browsers = deque[Browser]()
        self.old_cookies: list[Browser] = []
        self.shares_cookies = False
        # On loopback, two regions rarely both accept their side of a race unless a network partition separates them.
        self.partitioned_region = ""
        self.lock = threading.Lock()

    def step(self) -> None:
        with self.lock:
            oldest = self.web.clock.now() - self.lifetime_s
            self.browsers = deque(it for it in self.browsers if it.opened_at > oldest)
            self.old_cookies = [it for it in self.old_cookies if it.opened_at > oldest]
            if len(self.browsers) < BROWSERS_PER_VISITOR:
                self._arrive()
                return
            browser = self.browsers.popleft()
            if self.random.random() < TRAVEL_SHARE:
                browser.region = self.random.choice(REGIONS)
            weights = {self._read: 25, self._write: 30, self._replay: 3}
            if not self.is_loyal:
                weights |= {self._replay: 40, self._log_out: 3, self._renew: 3, self._switch_user: 2}
                weights |= {self._log_out_everywhere: 1, self._abandon: 1}
                race = RACE_WEIGHT_IN_PARTITION if self.partitioned_region else 1
                weights |= {self._log_out_during_write: 2 * race, self._log_out_during_renewal: race}
                weights |= {self._log_in_twice: 2 * race if self.shares_cookies else 0}
            self.random.choices(list(weights), list(weights.values()))[0](browser)

    def erase_user(self) -> str | None:
        """Returns the token of the receipt, unless the request fails."""
        with self.lock:
            user = self.users.pop(0)
            self.users.append(str(next(_user_numbers)))
            request, token = self._end_all_sessions(Action.ERASE, user)
            return None if request.error else token

    def audit(self) -> list[Request]:
        """Presents every cookie in every region."""
        browsers = [browser.copy(region) for browser in (*self.browsers, *self.old_cookies) for region in REGIONS]
        return [self.web.send(browser, Action.READ)[0] for browser in browsers]

    def _new_browser(self) -> Browser:
        return Browser(self.site, self.random.choice(REGIONS), self.web.clock.now())

    def _copy_elsewhere(self, browser: Browser) -> Browser:
        if self.partitioned_region in ("", browser.region):
            return browser.copy(self.random.choice(REGIONS))
        return browser.copy(self.partitioned_region)

    def _arrive(self) -> None:
        browser = self._new_browser()
        if self.random.random() < 0.5 and not self.web.send(browser, Action.BROWSE)[0].is_grant:
            return
        self._switch_user(browser)

    def _read(self, browser: Browser) -> None:
        self.web.send(browser, Action.READ)
        self.browsers.append(browser)

    def _write(self, browser: Browser) -> None:
        self.web.send(browser, Action.WRITE)
        self.browsers.append(browser)

    def _replay(self, browser: Browser) -> None:
        self.browsers.appendleft(browser)
        if self.old_cookies:
            candidates = self.random.choice([self.old_cookies, self.old_cookies[-RECENT_COOKIES:]])
            thief = self.random.choice(candidates).copy(self.random.choice(REGIONS))
            self.web.send(thief, self.random.choice([Action.READ, Action.WRITE]))

    def _abandon(self, browser: Browser) -> None:
        """The session is left to expire."""

    def _log_in(self, browser: Browser, user: str) -> None:
        previous = browser.copy()
        if previous.grant is not None:
            self.old_cookies.append(previous)
        if self.web.send(browser, Action.LOGIN, user)[0].is_grant:
            # The redirect after a login
            self._read(browser)
        else:
            # A failed response may have a new cookie, which the history would attribute to the previous login.
            browser.cookies = dict(previous.cookies)

    def _renew(self, browser: Browser) -> None:
        self._log_in(browser, browser.user)

    def _switch_user(self, browser: Browser) -> None:
        self._log_in(browser, self.random.choice(self.users))

    def _log_out(self, browser: Browser) -> None:
        self.old_cookies.append(browser.copy())
        self.web.send(browser, Action.LOGOUT)

    def _log_out_during_write(self, browser: Browser) -> None:
        copy = self._copy_elsewhere(browser)
        _concurrently(lambda: self.web.send(copy, Action.WRITE), lambda: self._log_out(browser))

    def _log_out_during_renewal(self, browser: Browser) -> None:
        copy = self._copy_elsewhere(browser)
        _concurrently(lambda: self._renew(copy), lambda: self._log_out(browser))

    def _log_in_twice(self, browser: Browser) -> None:
        """A double click, or session fixation."""
        copy = self._copy_elsewhere(browser)
        user = self.random.choice(self.users)
        _concurrently(lambda: self._log_in(copy, user), lambda: self._renew(browser))
        for traveler in (copy.copy(browser.region), browser.copy(copy.region)):
            self.web.send(traveler, Action.READ)

    def _log_out_everywhere(self, browser: Browser) -> None:
        self.browsers.append(browser)
        self._end_all_sessions(Action.GLOBAL_LOGOUT, browser.user)

    def _end_all_sessions(self, action: Action, user: str) -> tuple[Request, str]:
        self.old_cookies += [it for it in self.browsers if it.user == user]
        self.browsers = deque(it for it in self.browsers if it.user != user)
        return self.web.send(self._new_browser(), action, user)


def _concurrently(*actions) -> None:
    with ThreadPoolExecutor(len(actions)) as threads:
        for future in [threads.submit(action) for action in actions]:
            future.result()


def create_visitors(web: Web, lifetime_s: float, seed: int) -> list[Visitor]:
    return [
        Visitor(web, site, lifetime_s, f"{seed} {site} {index}", is_loyal=index < LOYAL_VISITORS_PER_SITE)
        for site in SITES
        for index in range(VISITORS_PER_SITE)
    ]
