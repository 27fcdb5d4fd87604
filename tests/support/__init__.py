"""Clusters, clients and tools for all integration suites."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
