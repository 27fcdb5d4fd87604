"""Installs the packaged chart with the released image's files on Kubernetes."""

import json

from tests.engines.kubernetes.conftest import engine  # noqa: F401
from tests.engines.kubernetes.engine import CONTROLLER, HERE, IMAGE, TIMEOUT_S


def test_chart_serves_a_session(artifacts, engine):  # noqa: F811
    # This replaces the image that the engine has built from the test binaries. The chart's default tag selects it.
    engine.sandbox.run(HERE / "import-image", artifacts.image_root("amd64"), f"{IMAGE}:{artifacts.version}")
    values = f"--set=region=eu,image.repository={IMAGE},resources.requests.cpu=50m"
    options = ["--namespace=eu", "--create-namespace", values, "--wait", f"--timeout={TIMEOUT_S}s"]
    engine.sandbox.run("helm", "install", "sojourn", artifacts.file(f"sojourn-{artifacts.version}.tgz"), *options)
    session = ["exec", CONTROLLER, "--", "sojourn", "session"]
    created = json.loads(engine.kubectl("eu", *session, "create", "--attr", "theme=dark", "--json"))
    assert "dark" in engine.kubectl("eu", *session, "get", created["session_id"])
