"""Runs Django's own SessionTestsMixin with the engine. No test is overridden. The argument is Django's tests/."""

import sys
import unittest

import django
from django.conf import settings
from django.test import SimpleTestCase
from sojourn.django import SessionStore

TESTS_MIN = 60


def main():
    sys.path.append(sys.argv[1])
    settings.configure(
        SECRET_KEY="test",
        INSTALLED_APPS=["django.contrib.sessions", "sessions_tests"],
        SESSION_ENGINE="sojourn.django",
        SOJOURN={"TIMEOUT": 60},
    )
    django.setup()
    from sessions_tests.tests import SessionTestsMixin

    class EngineTests(SessionTestsMixin, SimpleTestCase):
        backend = SessionStore

    result = unittest.TextTestRunner().run(unittest.defaultTestLoader.loadTestsFromTestCase(EngineTests))
    skipped = len(result.skipped)
    expected_failures = len(result.expectedFailures)
    failed = len(result.failures + result.errors)
    passed = result.testsRun - skipped - expected_failures - failed
    print(f"{passed} passed, {failed} failed, {skipped} skipped, {expected_failures} expected failures")
    return int(passed < max(result.testsRun, TESTS_MIN))


sys.exit(main())
