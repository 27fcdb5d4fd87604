"""Uses a deployment's HTTP port as an application, a gateway and an OIDC provider do."""

import json
import socket
import ssl
from dataclasses import dataclass
from pathlib import Path

from tests.support import pages, tools
from tests.support.polling import wait_until
from tests.support.processes import run
from tests.support.provider import Provider
from tests.support.sandbox import Sandbox

# An address that the sandbox assigns to itself, because containers cannot reach its loopback address.
PROVIDER_ADDRESS = "10.79.0.2"
SESSIONS = "sojourn.session.v1.SessionService"


class SandboxProvider(Provider):
    """Serves HTTPS in the sandbox, with a certificate from its own CA."""

    def __init__(self, sandbox: Sandbox, directory: Path) -> None:
        super().__init__(directory / "provider.key")
        self.ca_file = directory / "sso-ca.pem"
        new = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]
        run(*new, "-subj", "/CN=CA", "-keyout", "ca.key", "-out", self.ca_file, cwd=directory)
        new += ["-addext", "basicConstraints=critical,CA:FALSE", "-addext", f"subjectAltName=IP:{PROVIDER_ADDRESS}"]
        new += ["-subj", "/CN=sso", "-keyout", "sso.key", "-out", "sso.pem"]
        run(*new, "-CA", self.ca_file, "-CAkey", "ca.key", cwd=directory)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(directory / "sso.pem", directory / "sso.key")
        sandbox.shell(f"ip address add {PROVIDER_ADDRESS}/32 dev lo")
        self.socket.close()
        listener = sandbox.in_network(lambda: socket.create_server((PROVIDER_ADDRESS, 443)))
        self.socket = tls.wrap_socket(listener, server_side=True)
        self.url = f"https://{PROVIDER_ADDRESS}"

    def settings(self, page: str, ca_file: str = "") -> str:
        """Returns a guide's gateway and provider settings, changed to trust this provider."""
        (text,) = pages.blocks(f"docs/deploy/{page}", "toml played http-settings")
        before, after = text.split("https://sso.example.com")
        return f'\n{before}{self.url}{after}jwks_uri = "{self.url}/keys"\nca_file = "{ca_file}"\n'


@dataclass
class HttpPort:
    sandbox: Sandbox
    address: str
    ca_file: Path
    key_file: Path

    @property
    def key(self) -> str:
        return self.key_file.read_text().strip()

    @property
    def key_id(self) -> str:
        return self.key.split("_")[1]

    def request(self, path: str, *options: str) -> tuple[int, str]:
        curl = ["curl", "-sS", "--max-time", "30", "--cacert", self.ca_file, "--write-out", "%{http_code}"]
        output = self.sandbox.run(*curl, *options, f"https://{self.address}/{path}")
        return int(output[-3:]), output[:-3]

    def call(self, method: str, **fields: object) -> tuple[int, str]:
        body = json.dumps({"namespace": "shop", **fields})
        return self.request(f"{SESSIONS}/{method}", "--oauth2-bearer", self.key, "--json", body)

    def wait_for_status(self, status: int) -> None:
        what = f"the key gets status {status} at {self.address}"
        wait_until(what, lambda: self.call("Create")[0] == status, timeout=120, interval=0.3, ignore=(AssertionError,))

    def check_session(self, create_response: str) -> None:
        """Reads a new session with JSON and with gRPC."""
        created = json.loads(create_response)
        fields = {"sessionId": created["sessionId"], "options": {"causalToken": created["causalToken"]}}
        assert self.call("Get", **fields)[0] == 200
        body = json.dumps({"namespace": "shop", **fields})
        assert self.request(f"{SESSIONS}/Get", "--json", body)[0] == 401
        grpcurl = [tools.conda("grpcurl=1.9.3") / "grpcurl", "-cacert", self.ca_file, "-d", body]
        read = self.sandbox.run(*grpcurl, "-H", f"Authorization: Bearer {self.key}", self.address, f"{SESSIONS}/Get")
        assert json.loads(read)["session"]["namespace"] == "shop"

    def check_gateway_and_logout(self, provider: Provider) -> None:
        """The gateway admits a login until the provider ends it."""
        changes = {"setAuth": {"principal": "ada", "level": 1}, "setAttributes": {"oidc_sid": {"text": self.address}}}
        session_id = json.loads(self.call("Create", changes=changes)[1])["sessionId"]
        check = ["gateway/shop", "-i", "-H", f"Sojourn-Api-Key: {self.key}", "-b", f"connect.sid=s%3A{session_id}.x"]
        assert "sojourn-user: ada" in self.request(*check)[1]
        token = provider.logout_token(self.address)
        status, body = self.request("oidc/sso/backchannel-logout", "-d", f"logout_token={token}")
        assert status == 200, body
        wait_until("the gateway rejects the session", lambda: "SESSION_REVOKED" in self.request(*check)[1])


def listeners(ss_output: str) -> set[str]:
    """Returns the addresses in the output of `ss -Hltn`, except the random port of Docker's DNS server."""
    return {line.split()[3] for line in ss_output.splitlines() if "127.0.0.11:" not in line}
