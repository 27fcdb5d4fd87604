"""Follows docs/deploy/systemd.md with the Debian package, on containers that boot a real systemd."""

import shutil
import ssl
from pathlib import Path

import pytest

from tests.engines.forwarding import SandboxWebhook
from tests.engines.systemd.machines import NETWORK, Machine, block, in_parallel, wait_on_machines
from tests.support import ROOT, pages, tools
from tests.support.processes import run

CONFIG = "/etc/sojourn/sojournd.toml"
SOJOURND = f"sojournd --config {CONFIG}"
DROP_INS = "/etc/systemd/system/sojournd.service.d"
HERE = Path(__file__).resolve().parent
PREVIOUS_RELEASE = HERE / "previous-release"
pytestmark = pytest.mark.scenario


@pytest.fixture(scope="module")
def machines(sandbox, binaries, has_failed):
    tools.apt("binutils", "curl", "debootstrap", "e2fsprogs", "redis-tools")
    installed = tools.from_script(HERE / "install")
    tools.add_to_path(HERE / "bin")
    run(ROOT / "deploy/debian/build", binaries, sandbox.home / "sojourn.deb")
    sandbox.shell(f"ip link add machines type bridge; ip addr add {NETWORK}.1/24 dev machines; ip link set machines up")
    names = ["eu-1", "us-1", "ap-1", "eu-2", "old-1", "old-2", "released-1", "events-1"]
    machines = {name: Machine(sandbox, name, number) for number, name in enumerate(names)}
    disks = {"us-1": "/var/lib/sojourn", "old-2": "/var/lib/private/sojourn"}
    in_parallel(lambda machine: machine.boot(installed, disks.get(machine.name)), machines.values())
    yield machines
    if has_failed():
        for machine in machines.values():
            machine.print_log()


@pytest.fixture
def nodes(machines):
    return [machines[name] for name in ("eu-1", "us-1", "ap-1")]


@pytest.fixture
def old_package(sandbox, machines, pytestconfig, tmp_path):
    """By default, the upgrade starts from the current binaries with the unit in previous-release."""
    if pytestconfig.option.old_package:
        shutil.copy(pytestconfig.option.old_package, sandbox.home / "old.deb")
        return
    package = tmp_path / "package"
    run("dpkg-deb", "--raw-extract", sandbox.home / "sojourn.deb", package)
    run("rm", "-r", "DEBIAN/postinst", "DEBIAN/postrm", "usr/lib/sojourn", "usr/lib/sysusers.d", cwd=package)
    shutil.copy(PREVIOUS_RELEASE / "sojournd.service", package / "usr/lib/systemd/system")
    run("sed", "-i", "s/^Version: .*/Version: 0.0.1/", package / "DEBIAN/control")
    run("dpkg-deb", "-Znone", "--build", package, sandbox.home / "old.deb")


def redis(machine, command, cluster="prod"):
    client = f"{cluster}/clients/application"
    password = f'REDISCLI_AUTH="$(cat {client}/redis-password)"'
    return machine.sandbox.shell(f"{password} redis-cli -h {machine.host} --tls --cacert {client}/ca.pem {command}")


def serves_current_certificate(machine, cluster="prod"):
    """Returns whether a new TLS connection presents the certificate that was issued last."""
    tls = machine.sandbox.home / cluster / "nodes" / machine.name / "tls"
    with machine.sandbox.connect_tls(machine.host, 6379, (tls / "ca.pem").read_text()) as stream:
        return stream.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert((tls / "node.pem").read_text())


def install(machine):
    machine.upload("sojourn.deb", "sojourn.deb")
    output = machine.run(block("install"))
    machine.run("test ! -e /bin/kill")
    return output


def test_package_installs_and_an_unused_one_is_purged_completely(machines, nodes):
    in_parallel(install, [*nodes, machines["eu-2"], machines["old-1"]])
    machines["old-1"].run(block("purge") + "test ! -e /etc/sojourn")


def test_first_node_waits_for_its_seeds(sandbox, machines):
    sandbox.shell(block("prepare") + block("copy"))
    machine = machines["eu-1"]
    assert "is valid" in machine.run(block("start"))
    assert machine.unit_property("ActiveState") == "active"
    status = machine.unit_property("StatusText")
    assert status == "Waiting to bootstrap cluster prod; seeds: us-1.example:7001, ap-1.example:7001", status


def start_previous_release(machine):
    machine.upload("old.deb", "old.deb")
    machine.run("dpkg --install old.deb")
    machine.sandbox.shell(f"scp -r old/nodes/{machine.name}/. root@{machine.host}:/etc/sojourn/")
    machine.write(CONFIG, (PREVIOUS_RELEASE / "sojournd.toml").read_text().replace("NAME", machine.name))
    machine.write(f"{DROP_INS}/override.conf", (PREVIOUS_RELEASE / "override.conf").read_text())
    machine.run("chmod 755 /etc/sojourn; systemctl daemon-reload; systemctl enable --now sojournd")
    assert redis(machine, "SET before upgrade", "old") == "OK"


def upgrade(machine):
    process = machine.unit_property("MainPID")
    owner = machine.run("stat -L -c %u /var/lib/sojourn")
    assert "a renewal needs a restart" in install(machine)
    # Until the operator restarts it, the old process must keep its data directory.
    assert "only after a restart" in machine.run(f"systemctl reload sojournd; {SOJOURND} --check")
    assert machine.unit_property("MainPID") == process
    assert machine.run("stat -L -c %u /var/lib/sojourn") == owner
    assert redis(machine, "SET during upgrade", "old") == "OK"

    machine.run(f"systemctl stop sojournd; {SOJOURND} --check; systemctl start sojournd")
    assert redis(machine, "MGET before during", "old") == "upgrade\nupgrade"
    assert "only after a restart" not in machine.run(block("reloadable-certificates"))


@pytest.mark.usefixtures("old_package")
def test_upgrade_from_the_dynamic_user_unit(sandbox, machines):
    """Each machine is a separate cluster, so it cannot restore lost data from a peer."""
    plain = machines["old-1"]
    with_disk = machines["old-2"]
    machines = [plain, with_disk]
    sandbox.shell("sojourn prepare old " + " ".join(f"eu/{machine.name}={machine.host}" for machine in machines))
    in_parallel(start_previous_release, machines)
    in_parallel(upgrade, machines)
    sandbox.shell("sojourn prepare old --renew")
    for machine in machines:
        assert not serves_current_certificate(machine, "old")
        sandbox.shell(f"scp -r old/nodes/{machine.name}/tls/. root@{machine.host}:/etc/sojourn/tls/")
        machine.run("systemctl reload sojournd")
        wait_on_machines(
            f"{machine.name} has reloaded", lambda machine=machine: serves_current_certificate(machine, "old")
        )

    plain.run(block("static-user"))
    assert plain.run("stat -c '%F %U' /var/lib/sojourn") == "directory sojourn"
    # The unit must fail to start, instead of starting without its disk.
    assert "Assertion failed" in with_disk.run(block("static-user"), status=1)
    with_disk.run("""
        rm /var/lib/sojourn
        mkdir /var/lib/sojourn
        mount --bind /var/lib/private/sojourn /var/lib/sojourn
        umount /var/lib/private/sojourn
        systemctl start sojournd
    """)
    for machine in machines:
        assert redis(machine, "MGET before during", "old") == "upgrade\nupgrade"
        machine.run(block("verify-audit-log", "security/audit-log.md") + "systemctl stop sojournd")


def test_upgrade_opens_no_port_until_the_operator_asks(sandbox, machines, previous_checkout):
    machine = machines["released-1"]
    names = {"prod": "released", "eu-1 us-1 ap-1": machine.name}
    run(previous_checkout / "deploy/debian/build", previous_checkout / "bin", sandbox.home / "released.deb")
    machine.upload("released.deb", "released.deb")
    machine.run("dpkg --install released.deb")
    sandbox.run(previous_checkout / "bin/sojourn", "prepare", "released", f"eu/{machine.name}={machine.host}")
    sandbox.shell(pages.substitute(block("copy"), names))
    machine.run(block("start"))
    machine.wait_until_ready()
    assert redis(machine, "SET before upgrade", "released") == "OK"
    before = machine.listeners()
    old_binary = machine.run("cksum /usr/bin/sojournd")

    install(machine)
    assert machine.run("cksum /usr/bin/sojournd") != old_binary
    sandbox.shell("sojourn prepare released --renew eu/added=added.example\n" + pages.substitute(block("copy"), names))
    assert "[http]" not in (sandbox.home / "released/nodes/added/sojournd.toml").read_text()
    machine.run(block("restart"))
    assert machine.listeners() == before

    sandbox.shell(pages.substitute(block("enable-http"), names))
    assert machine.listeners() - before == {"0.0.0.0:7301"}
    port = machine.http_port("released")
    port.check_session(port.call("Create")[1])
    assert redis(machine, "GET before", "released") == "upgrade"
    machine.run(f"sojourn api-key revoke {port.key_id} --file /etc/sojourn/api-keys.toml\n{block('restart')}")
    assert port.call("Create")[0] == 401
    machine.run("systemctl stop sojournd")


def test_cluster_forms_with_one_node_on_a_dedicated_disk(sandbox, nodes):
    in_parallel(lambda machine: machine.run(block("start")), nodes[1:])
    in_parallel(Machine.wait_until_ready, nodes)
    assert [machine.unit_property("NRestarts") for machine in nodes] == ["0"] * len(nodes)
    add_context, status, doctor = block("look").partition("sojourn status")
    sandbox.shell(add_context)
    wait_on_machines("the cluster is healthy", lambda: sandbox.shell(status + doctor), ignore=(AssertionError,))
    nodes[1].run("mountpoint /var/lib/sojourn; test -s /var/lib/sojourn/CURRENT")


def test_redis_port_works_across_regions(sandbox, nodes):
    # The guide reads immediately after it writes, and replication between regions is asynchronous.
    wait_on_machines("the guide's Redis commands succeed", lambda: sandbox.shell(block("redis")) == "OK\nhello")
    for machine in nodes:
        wait_on_machines(
            f"{machine.name} has the key", lambda machine=machine: redis(machine, "GET greeting") == "hello"
        )
    anonymous = f"redis-cli -h {nodes[0].host} --tls --cacert prod/clients/application/ca.pem GET greeting"
    assert "NOAUTH" in sandbox.shell(anonymous)


def test_first_api_key_works_in_every_region(sandbox, nodes):
    created = sandbox.shell(block("http"))
    for machine in nodes:
        machine.http_port().check_session(created)
        assert machine.http_port().key not in machine.run("journalctl --no-pager")


def test_gateway_and_oidc_provider(nodes, provider):
    for machine in nodes:
        machine.upload(provider.ca_file, "/etc/sojourn/sso-ca.pem")
        machine.write(CONFIG, provider.settings("systemd.md", "/etc/sojourn/sso-ca.pem"), append=True)
        machine.run(f"chmod 600 /etc/sojourn/sso-ca.pem\n{block('restart')}")
        machine.http_port().check_gateway_and_logout(provider)


def test_audit_log(machines):
    machine = machines["ap-1"]
    machine.write(CONFIG, "\n" + block("audit-settings"), append=True)
    # A member must be ready by the time that the restart returns.
    machine.run(f"{block('restart')}{SOJOURND} --health")
    assert redis(machine, "SET audited yes") == "OK"
    wait_on_machines("the write is audited", lambda: '"Create"' in machine.run("cat /var/log/sojourn/audit.jsonl"))
    machine.run(block("verify-audit-log", "security/audit-log.md"))


def test_unusable_configurations_are_rejected(machines):
    """Root can use each of these configurations, but the service cannot."""
    machine = machines["ap-1"]
    machine.run("""
        install -D -m600 /etc/sojourn/redis-password /opt/private/password
        install -D -m644 /etc/sojourn/redis-password /home/ada/password
        install -m644 /etc/sojourn/redis-password /tmp/password
        install -d -o sojourn /srv/sojourn
    """)
    original = machine.run(f"cat {CONFIG}") + "\n"
    process = machine.unit_property("MainPID")
    for old, new, setting in [
        ("/etc/sojourn/redis-password", "/opt/private/password", "redis.password_file"),
        ("/etc/sojourn/redis-password", "/home/ada/password", "redis.password_file"),
        ("/etc/sojourn/redis-password", "/tmp/password", "redis.password_file"),
        ("/var/log/sojourn/", "/var/log/", "audit.file"),
        ("0.0.0.0:6379", "0.0.0.0:379", "redis.listen"),
        ("/var/lib/sojourn", "/srv/sojourn", "node.data_dir"),
    ]:
        machine.write(CONFIG, original.replace(old, new))
        output = machine.run(f"{SOJOURND} --check", status=1)
        assert f"({setting})" in output, output
        machine.run(f"{SOJOURND} --check --without-systemd")
    machine.write(f"{DROP_INS}/override.conf", block("writable-path"))
    machine.run(f"systemctl daemon-reload; {SOJOURND} --check")
    machine.write(CONFIG, original)

    machine.run("touch /var/lib/sojourn/log/of-root")
    assert "of-root" in machine.run(f"{SOJOURND} --check", status=1)
    machine.run("rm /var/lib/sojourn/log/of-root")
    assert machine.unit_property("MainPID") == process
    assert machine.run("find /run -maxdepth 3 -name 'sojournd-command*'") == ""


def test_certificates_renew_without_a_restart(sandbox, nodes):
    processes = [machine.unit_property("MainPID") for machine in nodes]
    nodes[0].run("install -m600 /dev/null /etc/sojourn/backup.key")
    sandbox.shell(block("renew"))
    for machine in nodes:
        wait_on_machines(f"{machine.name} has reloaded", lambda machine=machine: serves_current_certificate(machine))
    assert [machine.unit_property("MainPID") for machine in nodes] == processes
    modes = nodes[0].run("cd /etc/sojourn; stat -c '%U:%G %a' tls/node.key backup.key")
    assert modes.splitlines() == ["root:sojourn 640", "root:root 600"], modes


def test_node_is_added(sandbox, machines):
    machine = machines["eu-2"]
    sandbox.shell(block("add-node"))
    # Where another supervisor runs the node, the unit's sandbox is irrelevant, and the data must keep its owner.
    machine.run(f"""
        install -d -o daemon /var/lib/sojourn
        touch /var/lib/sojourn/CURRENT
        {SOJOURND} --check
        test "$(stat -c %U /var/lib/sojourn)" = daemon
        rm -r /var/lib/sojourn
    """)
    # The unit must not require a file that the configuration does not use.
    machine.run(f"rm /etc/sojourn/console-password; sed -i '/console_password_file/d; /^.redis.$/,$d' {CONFIG}")
    machine.run(block("start"))
    machine.wait_until_ready()
    machine.write(CONFIG, block("redis-settings"), append=True)
    machine.run(block("restart"))
    assert redis(machine, "GET greeting") == "hello"
    assert machine.http_port().call("Create")[0] == 200


def test_first_key_stays_revoked_although_the_files_list_it(sandbox, machines, nodes):
    added = machines["eu-2"]
    key_id = added.http_port().key_id
    sandbox.shell(f"sojourn api-key revoke {key_id}")
    for machine in [*nodes, added]:
        machine.http_port().wait_for_status(401)
    added.run(f"grep {key_id} /etc/sojourn/api-keys.toml\n{block('restart')}")
    assert added.http_port().call("Create")[0] == 401


def test_root_recovers_from_a_lost_majority(machines):
    survivor = machines["ap-1"]
    lost = [machines[name] for name in ("eu-1", "us-1", "eu-2")]
    in_parallel(lambda machine: machine.run("systemctl stop sojournd"), [survivor, *lost])
    names = ",".join(machine.name for machine in lost)
    assert "Nodes removed" in survivor.run(f"{SOJOURND} --recover-majority --lost {names}")
    assert survivor.run("find /var/lib/sojourn ! -user sojourn") == ""
    survivor.run("systemctl start sojournd")
    assert redis(survivor, "GET greeting") == "hello"


def test_security_score(machines):
    machine = machines["eu-1"]
    # The threshold is in tenths, and is inclusive.
    print(machine.run("systemd-analyze security --threshold=19 sojournd").splitlines()[-1])


def test_purge_keeps_configuration_and_data(machines):
    machine = machines["ap-1"]
    files = "find /etc/sojourn -type f ! -name '.*' | sort | xargs sha256sum"
    before = machine.run(files)
    machine.run(block("purge"))
    assert machine.run("find /etc/systemd -type l -path '*sojourn*'") == ""
    assert machine.unit_property("ActiveState") == "inactive"
    assert machine.run(files) == before
    machine.run("test -s /var/lib/sojourn/CURRENT; test -s /var/log/sojourn/audit.jsonl")


def test_forwarder_delivers_logouts_and_resumes(sandbox, machines, stack, tmp_path):
    """Uses a separate cluster."""
    machine = machines["events-1"]
    names = {"prod": "events", "eu-1 us-1 ap-1": machine.name, "eu-1": machine.name}
    unit = "sojourn-forward@logouts"

    def as_client(client, script, status=0):
        files = f"events/clients/{client}"
        tls = f"SOJOURN_CA={files}/ca.pem SOJOURN_CERT={files}/client.pem SOJOURN_KEY={files}/client.key"
        return sandbox.shell(f"export SOJOURN_ENDPOINTS={machine.host}:7001 {tls}\n{script}", status)

    install(machine)
    sandbox.shell(f"sojourn prepare events eu/{machine.name}={machine.host}\n{pages.substitute(block('copy'), names)}")
    machine.run(block("start"))
    machine.wait_until_ready()
    webhook = stack.enter_context(SandboxWebhook(sandbox, tmp_path, f"{NETWORK}.1"))
    (sandbox.home / "forward.env").write_text(pages.substitute(webhook.block("forward-env"), names))
    as_client("operator", pages.substitute(webhook.block("systemd-forwarder"), names))
    probe = f"ip netns exec {machine.name} curl -sS http://127.0.0.1:7082/healthz"
    wait_on_machines("the forwarder has started", lambda: sandbox.shell(probe, status=None) == "ok")
    webhook.check_forwarder(
        lambda command: as_client("operator", f"sojourn {command}"),
        stop=lambda: machine.run(f"systemctl stop {unit}"),
        start=lambda: machine.run(f"systemctl start {unit}"),
    )
    assert "NOT_GRANTED" in as_client("forward.logouts", "sojourn session create --namespace shop --json", None)
    print(machine.run(f"systemd-analyze security --threshold=19 {unit}").splitlines()[-1])
    machine.run(block("purge"))
    assert machine.run(f"systemctl show --value --property ActiveState {unit}") == "inactive"
    assert machine.run("find /etc/systemd -type l -path '*sojourn*'") == ""
