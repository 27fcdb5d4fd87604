"""Checks a forwarder that was deployed as in docs/deploy/forwarders.md."""

import socket
import threading
from collections.abc import Callable
from pathlib import Path

from tests.support import pages
from tests.support.polling import wait_until
from tests.support.sandbox import Sandbox
from tests.support.webhook import Server, Webhook

GUIDE = "docs/deploy/forwarders.md"
EXAMPLE_URL = "https://shop.example/events"


class SandboxWebhook(Webhook):
    """Listens on an address of the sandbox. The guide's command generates its secret in the sandbox's home."""

    def __init__(self, sandbox: Sandbox, directory: Path, host: str) -> None:
        super().__init__(directory)
        self.url = self.url.replace("127.0.0.1", host)
        sandbox.shell(self.block("signing-secret"))
        self.secret = (sandbox.home / "secret").read_text().strip()
        server = self.enter_context(Server(self))
        server.socket.close()
        server.socket = sandbox.in_network(lambda: socket.create_server((host, self.port)))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.callback(server.shutdown)

    def block(self, name: str) -> str:
        """Returns one of the guide's blocks, with this webhook's URL."""
        return pages.blocks(GUIDE, rf"\w+ played {name}")[0].replace(EXAMPLE_URL, self.url)

    def check_forwarder(
        self, cli: Callable[[str], str], stop: Callable[[], object], start: Callable[[], object]
    ) -> None:
        """Logs one user out while the forwarder runs, and another while it is stopped. `cli` runs as the operator."""

        def log_out(user: str) -> None:
            cli(f"session create --namespace shop --region eu --principal {user}")
            cli(f"principal logout {user} --namespace shop --region eu --wait eu")

        def logged_out() -> set[str]:
            return {it["data"].get("principal") for it in self.wait_for("session.revoked")} - {None}

        log_out("running")
        wait_until("the first logout has arrived", logged_out)
        stop()
        log_out("stopped")
        assert logged_out() == {"running"}
        start()
        wait_until("the second logout has arrived", lambda: logged_out() == {"running", "stopped"})
