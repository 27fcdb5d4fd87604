"""The operations, each as the manual describes it."""

import shutil
from pathlib import Path

from tests.endurance.deployment import CLUSTER_KEY, DISK_KEY
from tests.endurance.history import REGIONS
from tests.endurance.schedule import Step
from tests.endurance.sites import namespace_of
from tests.endurance.system import System
from tests.keys.key_files import install

BACKUPS_KEPT = 3
# Lets the visitors and the faults meet each mix of releases.
RESTART_PAUSE_S = 3


def _rolling_restart(system: System, binaries: Path) -> None:
    deployment = system.deployment
    for region in REGIONS:
        for node in deployment.nodes_in(region):
            with deployment.region_locks[region]:
                node.stop()
                deployment.start_node(node, binaries)
            system.is_stopping.wait(RESTART_PAUSE_S * system.settings.pace)


def upgrade(system: System, _: Step) -> None:
    _rolling_restart(system, system.settings.binaries)


def rollback(system: System, _: Step) -> None:
    _rolling_restart(system, system.settings.old_binaries)


def finalize(system: System, _: Step) -> None:
    """Also upgrades the CLI, the forwarder and the packages."""
    system.deployment.use_cli(system.settings.binaries)
    system.deployment.repeat_cli("upgrade", "finalize", "--yes")
    with system.forwarding.lock:
        system.forwarding.forwarder.stop()
        system.forwarding.restart()
    system.sites.deploy(system.sites.current_packages)
    system.include_all_faults()


def scale_out(system: System, step: Step) -> None:
    deployment = system.deployment
    node = deployment.spares[step.region]
    for name in (CLUSTER_KEY, DISK_KEY):
        install(deployment.directory / name, name, [node])
    node.start(deployment.binaries)
    deployment.nodes = [*deployment.nodes, node]
    deployment.wait_until_serving(node)
    deployment.wait_until_balanced()


def scale_in(system: System, step: Step) -> None:
    deployment = system.deployment
    node = deployment.spares[step.region]
    # A removed node exits.
    node.is_serving = False
    deployment.repeat_cli(
        "node", "remove", node.name, "--yes", unless=lambda: node.name not in deployment.cli("members")
    )
    deployment.nodes = list(deployment.permanent_nodes)
    node.kill()
    shutil.rmtree(node.directory / "data")
    deployment.wait_until_balanced()


def _backup_arguments(system: System) -> list[object]:
    key_file = system.deployment.directory / "export.key"
    if not key_file.exists():
        system.deployment.cli("namespace", "key", "-o", str(key_file))
    return [system.deployment.directory / "backups", "--key-file", key_file]


def backup(system: System, step: Step) -> None:
    system.deployment.repeat_cli(
        "backup", *_backup_arguments(system), f"--keep={BACKUPS_KEPT}", "--region", step.region
    )


def restore(system: System, _: Step) -> None:
    """Merges all kept backups into the running cluster. Many of their sessions have been logged out since."""
    system.deployment.repeat_cli("restore", *_backup_arguments(system))


def key_rotation(system: System, _: Step) -> None:
    deployment = system.deployment
    for kind, name in (("signing", CLUSTER_KEY), ("cluster", CLUSTER_KEY), ("disk", DISK_KEY)):
        target = f"{deployment.data}/nodes/$NODE_NAME/{name}"
        options = ["--file", deployment.directory / name, "--jwks-cache=0s", "--token-lifetime=0s", "--wait=5m"]
        copy = f'cp "$KEY_FILE" {target}.new && mv {target}.new {target}'
        deployment.repeat_cli("keys", "rotate", kind, *options, "--install", copy)


def erasure(system: System, _: Step) -> None:
    """Erases one user of each visitor, and waits until the nodes have purged them."""
    receipts = [(visitor.site, visitor.erase_user()) for visitor in system.visitors]
    assert any(token for _, token in receipts), "no erasure was accepted"
    for site, token in receipts:
        if token:
            options = ["--namespace", namespace_of(site), "--wait=purged", "--wait-timeout=5m"]
            system.deployment.repeat_cli("principal", "erasure", *options, "--", token)


OPERATIONS = {
    operation.__name__: operation
    for operation in (upgrade, rollback, finalize, scale_out, scale_in, backup, restore, key_rotation, erasure)
}
