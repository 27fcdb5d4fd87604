"""Follows docs/deploy/systemd.md, and checks the result of each step. `run` starts this script in the sandbox."""

import socket
import ssl
import sys
import time
from pathlib import Path

from machines import (
    HOME,
    Machine,
    block,
    create_network,
    in_parallel,
    retry,
    shell,
    wait_until,
)

CONFIG = "/etc/sojourn/sojournd.toml"
SOJOURND = f"sojournd --config {CONFIG}"
DROP_INS = "/etc/systemd/system/sojournd.service.d"
PREVIOUS_RELEASE = Path(__file__).with_name("previous-release")
STARTED = time.monotonic()


def step(title):
    print(f"{time.monotonic() - STARTED:4.0f} s  {title}", flush=True)


def redis(machine, command, cluster="prod"):
    client = f"{cluster}/clients/application"
    password = f'REDISCLI_AUTH="$(cat {client}/redis-password)"'
    return shell(f"{password} redis-cli -h {machine.host} --tls --cacert {client}/ca.pem {command}")


def serves_current_certificate(machine, cluster="prod"):
    """Returns whether a new TLS connection presents the certificate that was issued last."""
    tls = HOME / cluster / "nodes" / machine.name / "tls"
    context = ssl.create_default_context(cafile=tls / "ca.pem")
    with context.wrap_socket(socket.create_connection((machine.host, 6379)), server_hostname=machine.host) as stream:
        return stream.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert((tls / "node.pem").read_text())


def install(machine):
    machine.upload("sojourn.deb", "sojourn.deb")
    output = machine.run(block("install"))
    machine.run("test ! -e /bin/kill")
    return output


def start_first_node(machine):
    assert "is valid" in machine.run(block("start"))
    assert machine.unit_property("ActiveState") == "active"
    status = machine.unit_property("StatusText")
    assert status == "Waiting to bootstrap cluster prod; seeds: us-1.example:7001, ap-1.example:7001", status


def form_cluster(nodes):
    in_parallel(lambda machine: machine.run(block("start")), nodes[1:])
    in_parallel(Machine.wait_until_ready, nodes)
    assert [machine.unit_property("NRestarts") for machine in nodes] == ["0"] * len(nodes)
    add_context, status, doctor = block("look").partition("sojourn status")
    shell(add_context)
    retry(status + doctor)


def check_redis(nodes):
    # The guide reads immediately after it writes, and replication between regions is asynchronous.
    wait_until("the guide's Redis commands succeed", lambda: shell(block("redis")) == "OK\nhello")
    for machine in nodes:
        wait_until(f"{machine.name} has the key", lambda machine=machine: redis(machine, "GET greeting") == "hello")
    anonymous = f"redis-cli -h {nodes[0].host} --tls --cacert prod/clients/application/ca.pem GET greeting"
    assert "NOAUTH" in shell(anonymous)


def check_audit_log(machine):
    machine.write(CONFIG, "\n" + block("audit-settings"), append=True)
    # A member must be ready by the time that the restart returns.
    machine.run(f"{block('restart')}{SOJOURND} --health")
    assert redis(machine, "SET audited yes") == "OK"
    wait_until("the write is audited", lambda: '"Create"' in machine.run("cat /var/log/sojourn/audit.jsonl"))
    machine.run(block("verify-audit-log", "security/audit-log.md"))


def check_rejected_configurations(machine):
    """Root can use each of these configurations, but the service cannot."""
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


def check_renewal(nodes):
    processes = [machine.unit_property("MainPID") for machine in nodes]
    nodes[0].run("install -m600 /dev/null /etc/sojourn/backup.key")
    shell(block("renew"))
    for machine in nodes:
        wait_until(f"{machine.name} has reloaded", lambda machine=machine: serves_current_certificate(machine))
    assert [machine.unit_property("MainPID") for machine in nodes] == processes
    modes = nodes[0].run("cd /etc/sojourn; stat -c '%U:%G %a' tls/node.key backup.key")
    assert modes.splitlines() == ["root:sojourn 640", "root:root 600"], modes


def add_node(machine):
    shell(block("add-node"))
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


def check_recovery(survivor, lost):
    in_parallel(lambda machine: machine.run("systemctl stop sojournd"), [survivor, *lost])
    names = ",".join(machine.name for machine in lost)
    assert "Nodes removed" in survivor.run(f"{SOJOURND} --recover-majority --lost {names}")
    assert survivor.run("find /var/lib/sojourn ! -user sojourn") == ""
    survivor.run("systemctl start sojournd")
    assert redis(survivor, "GET greeting") == "hello"


def check_security_score(machine):
    # The threshold is in tenths, and is inclusive.
    print("       ", machine.run("systemd-analyze security --threshold=19 sojournd").splitlines()[-1])


def check_purge(machine):
    files = "find /etc/sojourn -type f ! -name '.*' | sort | xargs sha256sum"
    before = machine.run(files)
    machine.run(block("purge"))
    assert machine.run("find /etc/systemd -type l -path '*sojourn*'") == ""
    assert machine.unit_property("ActiveState") == "inactive"
    assert machine.run(files) == before
    machine.run("test -s /var/lib/sojourn/CURRENT; test -s /var/log/sojourn/audit.jsonl")


def start_previous_release(machine):
    machine.upload("old.deb", "old.deb")
    machine.run("dpkg --install old.deb")
    shell(f"scp -r old/nodes/{machine.name}/. root@{machine.host}:/etc/sojourn/")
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


def check_upgrade(plain, with_disk):
    """Each machine is a separate cluster, so it cannot restore lost data from a peer."""
    machines = [plain, with_disk]
    shell("sojourn prepare old " + " ".join(f"eu/{machine.name}={machine.host}" for machine in machines))
    in_parallel(start_previous_release, machines)
    in_parallel(upgrade, machines)
    shell("sojourn prepare old --renew")
    for machine in machines:
        assert not serves_current_certificate(machine, "old")
        shell(f"scp -r old/nodes/{machine.name}/tls/. root@{machine.host}:/etc/sojourn/tls/")
        machine.run("systemctl reload sojournd")
        wait_until(f"{machine.name} has reloaded", lambda machine=machine: serves_current_certificate(machine, "old"))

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


def follow_guide(machines):
    eu_1, us_1, ap_1, eu_2, old_1, old_2 = machines
    nodes = [eu_1, us_1, ap_1]
    step("Install the package")
    in_parallel(install, [*nodes, eu_2, old_1])
    # Purging a package that was never used leaves no configuration behind.
    old_1.run(block("purge") + "test ! -e /etc/sojourn")
    step("Prepare the cluster, and start the first node on its own")
    shell(block("prepare") + block("copy"))
    start_first_node(eu_1)
    step("Meanwhile, upgrade two servers from the dynamic-user unit")
    check_upgrade(old_1, old_2)
    step("Start the other nodes, one of them on a dedicated disk")
    form_cluster(nodes)
    us_1.run("mountpoint /var/lib/sojourn; test -s /var/lib/sojourn/CURRENT")
    step("Use the Redis port across regions")
    check_redis(nodes)
    step("Enable the audit log")
    check_audit_log(ap_1)
    step("Check configurations that the service cannot use")
    check_rejected_configurations(ap_1)
    step("Renew the certificates without a restart")
    check_renewal(nodes)
    step("Add a node")
    add_node(eu_2)
    step("Recover from a lost majority as root")
    check_recovery(ap_1, [eu_1, us_1, eu_2])
    step("Rate the unit's sandbox")
    check_security_score(eu_1)
    step("Purge the package")
    check_purge(ap_1)


def main():
    tools = Path(sys.argv[1])
    names = ["eu-1", "us-1", "ap-1", "eu-2", "old-1", "old-2"]
    machines = [Machine(name, number) for number, name in enumerate(names)]
    disks = {"us-1": "/var/lib/sojourn", "old-2": "/var/lib/private/sojourn"}
    step("Boot six machines")
    create_network()
    in_parallel(lambda machine: machine.boot(tools, disks.get(machine.name)), machines)
    try:
        follow_guide(machines)
    except Exception:
        for machine in machines:
            machine.print_log()
        raise


if __name__ == "__main__":
    main()
