"""Calls the previous session engine with a time limit, and distinguishes its failures from missing sessions."""

from __future__ import annotations

import copy
import logging
import os
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from typing import Any, TypeVar

from django.contrib.sessions.backends import cache, db, file
from django.contrib.sessions.backends.base import CreateError, UpdateError
from django.core.exceptions import ImproperlyConfigured
from django.db import close_old_connections, connections, router, transaction

from .._fork import ProcessLocal
from ..errors import NotYetError
from . import _fields, _keys
from ._fields import Fields

T = TypeVar("T")

_THREADS_MAX = 16
_PROBE_KEY = "sojourn.django.probe"
_PAGE_SIZE = 1_000
# Django reserves the underscore. Earlier releases of this package would not adopt a field with its own reserved prefix.
_PROOF_FIELD = "_sojourn_login_proof"
_logger = logging.getLogger("sojourn.django")


class PreviousEngineError(NotYetError):
    """The previous engine failed or timed out, so its sessions may be alive."""


class PreviousRecord:
    """A session in the previous engine, as this request last read or wrote it."""

    def __init__(self, key: str, fields: Fields, proof: str | None) -> None:
        self.key = key
        self.fields = copy.deepcopy(fields)
        self.user = _fields.user(fields)
        self.proof = proof
        # Also covers the logouts that have kept this key. Only a node's check provides it.
        self.renewal_proof: str | None = None


class PreviousEngine:
    def __init__(self, store_class: type[Any], switch_at: datetime, timeout: float | None) -> None:
        self.store_class = store_class
        self.switch_at = switch_at
        self._timeout = timeout
        self._threads = ProcessLocal(lambda: ThreadPoolExecutor(_THREADS_MAX, "sojourn-previous-engine"))
        # Keeps the executor's queue from growing while the engine hangs.
        self._free_threads = ProcessLocal(lambda: threading.Semaphore(_THREADS_MAX))

    @property
    def is_in_use(self) -> bool:
        """Whether instances that know only the previous engine may still be running."""
        return time.time() < self.switch_at.timestamp()

    def keys(self) -> Iterator[str]:
        if issubclass(self.store_class, db.SessionStore):
            return filter(_keys.is_from_django, self._database_keys())
        if issubclass(self.store_class, file.SessionStore):
            store = self.store_class()
            names = self._run(lambda: os.listdir(store.storage_path))
            return filter(_keys.is_from_django, (name.removeprefix(store.file_prefix) for name in names))
        raise ImproperlyConfigured("SOJOURN: PREVIOUS_ENGINE cannot list its sessions, so pass their keys")

    def load(self, key: str) -> PreviousRecord | None:
        fields = self._run(lambda: self._load(key))
        if fields is None:
            return None
        proof = fields.pop(_PROOF_FIELD, None)
        return PreviousRecord(key, fields, proof if isinstance(proof, str) else None)

    def create(self, fields: Fields, proof: str | None) -> PreviousRecord:
        def create() -> str:
            store = self._store(None, fields, proof)
            store.create()
            return str(store.session_key)

        return PreviousRecord(self._run(create), fields, proof)

    def add(self, key: str, fields: Fields, proof: str | None = None) -> bool:
        """Returns false if the key exists."""

        def add() -> bool:
            try:
                self._store(key, fields, proof).save(must_create=True)
            except CreateError:
                return False
            return True

        return self._run(add)

    def save(self, session: PreviousRecord) -> bool:
        """Returns false if the session no longer exists."""

        def save() -> bool:
            try:
                self._store(session.key, session.fields, session.proof).save()
            except UpdateError:
                return False
            return True

        return self._run(save)

    def delete(self, key: str) -> bool:
        """Returns false if the engine failed."""
        try:
            self._run(lambda: self.store_class().delete(key))
        except PreviousEngineError:
            return False
        return True

    def on_commit(self, callback: Callable[[], object]) -> None:
        """Runs the callback once no database rollback can undo this thread's writes."""
        if database := self._database_in_transaction():
            transaction.on_commit(callback, using=database)
        else:
            callback()

    def _database_keys(self) -> Iterator[str]:
        model = self.store_class.get_model_class()
        # A read replica could lack sessions.
        keys = model.objects.using(router.db_for_write(model)).order_by("pk").values_list("pk", flat=True)

        def page_after(last: str) -> list[str]:
            return self._run(lambda: list(keys.filter(pk__gt=last)[:_PAGE_SIZE]))

        page = page_after("")
        while page:
            yield from page
            page = page_after(page[-1])

    def _store(self, key: str | None, fields: Fields, proof: str | None) -> Any:
        store = self.store_class(key)
        store._session_cache = fields if proof is None else {**fields, _PROOF_FIELD: proof}
        return store

    def _load(self, key: str) -> Fields | None:
        store = self.store_class(key)
        fields: Fields = store.load()
        if store.session_key is None and issubclass(self.store_class, cache.SessionStore):
            # This engine, and some cache clients, report an outage as a miss. Believe only a cache that works.
            store._cache.set(_PROBE_KEY, True, 60)
            if not store._cache.get(_PROBE_KEY):
                raise ConnectionError
            store = self.store_class(key)
            fields = store.load()
        if store.session_key not in (key, None):
            # The file engine replaces an expired session with an empty one.
            store.delete()
        return fields if store.session_key == key else None

    def _run(self, operation: Callable[[], T]) -> T:
        try:
            if database := self._database_in_transaction():
                # Another connection would miss the transaction's writes, and could wait for its locks.
                with transaction.atomic(using=database):
                    return operation()
            return operation() if self._timeout is None else self._run_in_thread(operation, self._timeout)
        except Exception as error:  # noqa: BLE001 (each engine and driver has its own errors)
            # The error's own message can contain the session key.
            message = f"the previous session engine failed with {type(error).__name__}"
            _logger.warning(message)
            raise PreviousEngineError(message) from None

    def _database_in_transaction(self) -> str | None:
        if not issubclass(self.store_class, db.SessionStore):
            return None
        database = router.db_for_write(self.store_class.get_model_class())
        return database if connections[database].in_atomic_block else None

    def _run_in_thread(self, operation: Callable[[], T], timeout: float) -> T:
        def run() -> T:
            # Django does the same before and after each request.
            close_old_connections()
            try:
                return operation()
            finally:
                close_old_connections()

        deadline = time.monotonic() + timeout
        if not self._free_threads.get().acquire(timeout=timeout):
            raise TimeoutError
        future = self._threads.get().submit(run)
        future.add_done_callback(lambda _: self._free_threads.get().release())
        return future.result(deadline - time.monotonic())
