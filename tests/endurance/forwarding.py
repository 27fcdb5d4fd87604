"""A forwarder that delivers the events of the Express and Django sites to a webhook."""

import threading
from collections import Counter
from pathlib import Path

from tests.endurance.deployment import PATIENCE_S, Deployment
from tests.support.forwarder import Forwarder
from tests.support.polling import wait_until
from tests.support.webhook import Webhook


class Forwarding:
    forwarder: Forwarder

    def __init__(self, deployment: Deployment, directory: Path) -> None:
        self.deployment = deployment
        self.directory = directory
        self.webhook = Webhook(directory)
        # Held from a stop until the restart.
        self.lock = threading.Lock()

    def start(self) -> None:
        self.deployment.enter_context(self.webhook).start()
        forwarder = Forwarder(self.deployment, self.directory, *self.webhook.destination())
        self.forwarder = self.deployment.enter_context(forwarder).start()

    def restart(self) -> None:
        """Uses the deployment's current CLI. The forwarder exits if it starts while the cluster is unusable."""
        self.forwarder.command[0] = self.deployment.command[0]
        wait_until(
            "the forwarder starts", self.forwarder.start, timeout=PATIENCE_S, interval=3, ignore=(AssertionError,)
        )

    def delivered(self) -> Counter[str]:
        """Waits until the forwarder has caught up, and counts the distinct events by type."""
        self.forwarder.catch_up()
        return Counter({event["id"]: event["data"]["event"] for event in self.webhook.events}.values())
