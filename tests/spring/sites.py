"""Builds and runs the Spring applications, and visits them like a browser."""

import base64
import secrets
import shutil
import subprocess
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from http.cookies import SimpleCookie
from pathlib import Path

from tests.support import tools
from tests.support.polling import wait_until
from tests.support.ports import reserve_ports
from tests.support.processes import exchange_line, run, running
from tests.support.web import Response, fetch

SOURCES = Path(__file__).with_name("app")
JVM_FLAGS = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
START_TIMEOUT_S = 300
ANONYMOUS = "anonymous"


def build(release: str) -> str:
    """Returns the class path for a profile of pom.xml. Any compiler warning fails the build."""
    if not (shutil.which("mvn") and shutil.which("javac")):
        tools.apt("maven", "default-jdk-headless")
    pom = SOURCES / "pom.xml"
    sources = sorted(SOURCES.glob("*.java"))

    def download(directory: Path) -> None:
        shutil.copy(pom, directory)
        goal = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"
        options = ["--batch-mode", f"-P{release}", f"-DoutputDirectory={directory}"]
        run("mvn", *options, goal, cwd=directory, env={"MAVEN_OPTS": " ".join(JVM_FLAGS)})

    def compile_to(directory: Path) -> None:
        # `classfile` and `path` report problems in the libraries.
        options = ["-Xlint:all,-classfile,-path", "-Werror", "-parameters", *(f"-J{flag}" for flag in JVM_FLAGS)]
        run("javac", *options, "-cp", libraries, "-d", directory, *sources)

    libraries = f"{tools.cached(f'spring-{release}', pom.read_text(), download)}/*"
    return f"{tools.cached('spring-site', (libraries, [it.read_text() for it in sources]), compile_to)}:{libraries}"


@dataclass(frozen=True)
class Variant:
    stack: str
    # `sorted` is the indexed repository with SortedSetRedisSessionExpirationStore.
    repository: str
    client: str

    def __str__(self) -> str:
        return f"{self.stack}_{self.repository}_{self.client}"

    @property
    def is_indexed(self) -> bool:
        return self.repository != "default"


@dataclass(frozen=True)
class Site:
    port: int

    def get(self, path: str) -> str:
        return Browser().get(self, path)


class Launcher:
    def __init__(self, release: str, process: subprocess.Popen[str], log: Path) -> None:
        self.release = release
        self.process = process
        self.log = log

    def start(self, variant: Variant, *redis_properties: str, others: Iterable[str] = ()) -> Site:
        port = reserve_ports()
        session = "spring.session.redis" if self.release == "boot3" else "spring.session.data.redis"
        properties = [
            f"server.port={port}",
            "server.address=127.0.0.1",
            f"spring.main.web-application-type={variant.stack}",
            f"spring.profiles.active={variant.repository}",
            f"{session}.repository-type={'indexed' if variant.is_indexed else 'default'}",
            *(f"spring.data.redis.{it}" for it in (f"client-type={variant.client}", *redis_properties)),
            *others,
        ]
        self._send(" ".join(f"--{it}" for it in properties))
        return Site(port)

    def stop_all(self) -> None:
        self._send("")

    def _send(self, line: str) -> None:
        assert exchange_line(self.process, line, START_TIMEOUT_S) == "done", self.log.read_text()[-6_000:]


@contextmanager
def running_launcher(release: str, directory: Path, *, extra_classes: Path | None = None) -> Iterator[Launcher]:
    log = directory / f"{release}.log"
    class_path = f"{build(release)}:{extra_classes}" if extra_classes else build(release)
    command = ["java", *JVM_FLAGS, f"-Djava.io.tmpdir={directory}", "-cp", class_path, "example.Launcher"]
    with log.open("a") as errors, running(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors) as it:
        yield Launcher(release, it, log)


@dataclass
class Browser:
    user: str = ANONYMOUS
    cookie: str = ""

    @property
    def key(self) -> str:
        return f"spring:session:sessions:{base64.b64decode(self.cookie).decode()}"

    def request(self, site: Site, path: str, form: str | None = None) -> Response:
        """Ignores any new cookie, like a thief with a copy of the old one."""
        headers = [("Content-Type", "application/x-www-form-urlencoded")]
        headers += [("Cookie", f"SESSION={self.cookie}")] if self.cookie else []
        return fetch(site.port, path, headers, None if form is None else form.encode())

    def get(self, site: Site, path: str) -> str:
        response = self.request(site, path)
        assert response.status == 200, f"{path}: {response.body!r}"
        return response.body.decode()

    def keep_cookie(self, response: Response) -> None:
        assert response.status in (200, 302), response.body
        self.cookie = SimpleCookie(response.headers["Set-Cookie"])["SESSION"].value

    def log_in(self, site: Site, user: str = "") -> "Browser":
        self.user = user or f"user-{secrets.token_hex(4)}"
        self.keep_cookie(self.request(site, "/login", f"username={self.user}&password=secret"))
        assert self.get(site, "/user") == self.user
        return self

    def log_out(self, site: Site) -> None:
        assert self.request(site, "/logout", "").status in (204, 302)

    @contextmanager
    def slow_request(self, site: Site) -> Iterator[None]:
        """Loads the session before the block, and saves it with a new timeout afterward."""
        with ThreadPoolExecutor() as pool:
            # Some repositories fail this request when they find the session gone.
            pool.submit(self.request, site, "/slow")
            wait_until("the request has loaded its session", lambda: site.get("/held") == "1")
            try:
                yield
            finally:
                site.get("/release")
