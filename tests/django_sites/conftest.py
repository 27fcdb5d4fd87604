"""The slower tests of the Python package share the fixtures of its gate suite."""

from tests.python.conftest import cluster, python

__all__ = ["cluster", "python"]
