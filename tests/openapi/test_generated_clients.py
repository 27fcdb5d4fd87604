"""Generates TypeScript and Go clients from a node's OpenAPI description, compiles them, and calls the node."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import tools
from tests.support.cluster import Cluster
from tests.support.processes import run
from tests.support.web import fetch

HERE = Path(__file__).parent
NPM = ["openapi-typescript@7.10.1", "openapi-fetch@0.15.0", "typescript@5.9.3", "@types/node@20.19.0"]
# The user, a counter that a double would round, the idle timeout, and the error after a logout.
EXPECTED = ["ada", "-9007199254740993", "600000", "SESSION_REVOKED"]


@pytest.fixture(scope="module")
def cluster(binaries: Path, directory: Path) -> Iterator[Cluster]:
    with Cluster(binaries, directory, eu=1) as cluster:
        yield cluster.start()


@pytest.fixture
def project(cluster: Cluster, tmp_path: Path) -> Path:
    (tmp_path / "openapi.json").write_bytes(fetch(cluster.nodes[0].api_port, "/openapi.json").body)
    return tmp_path


def openapi_generator(project: Path, *options: str) -> None:
    class_path = tools.maven("org.openapitools:openapi-generator-cli:7.27.0")
    java = ["java", "-XX:TieredStopAtLevel=1", "-cp", class_path, "org.openapitools.codegen.OpenAPIGenerator"]
    run(*java, "generate", "-i", "openapi.json", "-o", "api", *options, cwd=project)


def call_node(cluster: Cluster, project: Path, *command: str) -> list[str]:
    return run(
        *command, cwd=project, env={"SOJOURN_URL": cluster.url("eu"), "SOJOURN_API_KEY": cluster.api_key}
    ).split()


@pytest.mark.parametrize("generator", ["openapi_typescript", "openapi_generator"])
def test_typescript(cluster: Cluster, project: Path, generator: str) -> None:
    (project / "node_modules").symlink_to(tools.npm(*NPM))
    shutil.copy(HERE / generator / "main.ts", project)
    if generator == "openapi_typescript":
        run("node_modules/.bin/openapi-typescript", "openapi.json", "-o", "api.ts", cwd=project)
    else:
        openapi_generator(project, "-g", "typescript-fetch")
    run("node_modules/.bin/tsc", "--strict", "--skipLibCheck", "--module", "nodenext", "main.ts", cwd=project)
    assert call_node(cluster, project, "node", "main.js") == EXPECTED


@pytest.mark.parametrize("generator", ["oapi_codegen", "openapi_generator"])
def test_go(cluster: Cluster, project: Path, generator: str) -> None:
    tools.go()
    shutil.copy(HERE / generator / "main.go", project)
    run("go", "mod", "init", "shop", cwd=project)
    if generator == "oapi_codegen":
        (project / "api").mkdir()
        program = "github.com/oapi-codegen/oapi-codegen/v2/cmd/oapi-codegen@v2.9.0"
        options = ["-generate", "types,client", "-package", "api", "-o", "api/api.go"]
        run("go", "run", program, *options, "openapi.json", cwd=project)
        run("go", "get", "github.com/oapi-codegen/runtime@v1.9.1", cwd=project)
    else:
        openapi_generator(
            project, "-g", "go", "-p", "packageName=api,withGoMod=false,disallowAdditionalPropertiesIfNotPresent=false"
        )
    assert call_node(cluster, project, "go", "run", ".") == EXPECTED
