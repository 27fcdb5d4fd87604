"""The Python package, and the versions that it is tested with."""

from tests.support import ROOT, tools

PACKAGE = ROOT / "client/python"
DJANGO = "Django==5.2.20"
REQUIREMENTS = (DJANGO, "anyio==4.16.0", "httpcore==1.0.9", "pytest==9.2.0")


def build_python():
    """A Python that can build and type-check the package."""
    return tools.venv(*REQUIREMENTS, "django-stubs==6.1.4", "flit_core==4.2.0")
