"""Limits the retries after `OVERLOADED`, which would multiply the load on a busy region."""

_SUCCESSES_PER_RETRY = 10
_CREDIT_MAX = 20 * _SUCCESSES_PER_RETRY
_LOGOUTS = ("/Revoke", "/EndSession", "/EndAllSessions", "/EndNamespace", "/ErasePrincipal")


class RetryBudget:
    """It needs no lock, because a race only miscounts one request."""

    def __init__(self) -> None:
        self._credit = _CREDIT_MAX

    def record_success(self) -> None:
        self._credit = min(self._credit + 1, _CREDIT_MAX)

    def try_spend(self, method: str) -> bool:
        if method.endswith(_LOGOUTS):
            return True
        if self._credit < _SUCCESSES_PER_RETRY:
            return False
        self._credit -= _SUCCESSES_PER_RETRY
        return True
