"""Containers that boot systemd. The sandbox is the workstation that reaches them."""

import shlex
import shutil
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.engines.http_port import HttpPort, listeners
from tests.support import pages
from tests.support.polling import wait_until

DEADLINE_S = 180
NETWORK = "10.79.0"


def block(name, page="deploy/systemd.md"):
    """Returns the documentation's code block that is marked with this name."""
    return pages.blocks(f"docs/{page}", rf"\w+ (drill|played) {name}")[0]


wait_on_machines = partial(wait_until, timeout=DEADLINE_S, interval=0.25)


def in_parallel(action, machines):
    with ThreadPoolExecutor(len(machines)) as pool:
        list(pool.map(action, machines))


class Machine:
    """A Debian server, reachable as NAME.example."""

    def __init__(self, sandbox, name, number):
        self.sandbox = sandbox
        self.name = name
        self.host = f"{name}.example"
        self.address = f"{NETWORK}.{10 + number}"
        self.directory = self.sandbox.home / "machines" / name
        self.root = self.directory / "root"
        with (self.sandbox.home / "hosts").open("a") as hosts:
            hosts.write(f"{self.address} {self.host}\n")

    def boot(self, tools, disk=None):
        """Boots the machine. If `disk` is a path, an empty file system is mounted there."""
        self.create_file_system(tools / "debian")
        if disk:
            self.mount_disk(disk)
        self.sandbox.shell(f"""
            ip netns add {self.name}
            ip link add {self.name} type veth peer eth0 netns {self.name}
            ip link set {self.name} master machines up
            ip -n {self.name} addr add {self.address}/24 dev eth0
            ip -n {self.name} link set eth0 up
            ip -n {self.name} link set lo up
        """)
        libraries = next(tools.glob("debian/usr/lib/*-linux-gnu"))
        nspawn = [
            *(next(libraries.glob("ld-linux*")), "--library-path", f"{libraries}:{libraries}/systemd"),
            *(tools / "nspawn/usr/bin/systemd-nspawn", "--boot", "--directory", self.root, "--machine", self.name),
            *("--register=no", "--keep-unit", "--resolv-conf=off", "--link-journal=no", "--console=pipe"),
            f"--network-namespace-path=/run/netns/{self.name}",
        ]
        # Each systemd needs its own cgroup subtree.
        join_cgroup = f"""
            for cgroup in /sys/fs/cgroup/{{systemd,unified}}/{self.name}; do
              [ ! -d "${{cgroup%/*}}" ] || {{ mkdir "$cgroup"; echo $$ >"$cgroup/cgroup.procs"; }}
            done
            exec "$@"
        """
        command = shlex.join(map(str, ["setsid", "bash", "-ec", join_cgroup, "bash", *nspawn]))
        log = self.directory / "console.log"
        # The shell's process group is killed when it exits, so wait until setsid has left that group.
        wait_for_setsid = 'while session=$(ps -o sid= $!) && [ "$session" -ne $! ]; do sleep 0.05; done'
        pid = self.sandbox.shell(f"{command} </dev/null >{log} 2>&1 & {wait_for_setsid}; echo $!")
        (self.directory / "nspawn.pid").write_text(pid)

        def has_booted():
            assert self.sandbox.path(Path("/proc", pid)).exists(), log.read_text()
            return self.run("systemctl is-system-running", status=None) in ("running", "degraded")

        wait_on_machines(f"{self.name} has booted", has_booted)

    def create_file_system(self, image):
        for name in ("changes", "work", "root"):
            (self.directory / name).mkdir(parents=True)
        options = f"lowerdir={image},upperdir={self.directory}/changes,workdir={self.directory}/work"
        self.sandbox.shell(f"mount -t overlay overlay -o {shlex.quote(options)} {self.root}")
        root = self.sandbox.path(self.root)
        shutil.copy(self.sandbox.home / "hosts", root / "etc/hosts")
        (root / "etc/hostname").write_text(self.name)
        # The machine has no network, and apt would spend seconds parsing Debian's package list.
        for package_list in (root / "var/lib/apt/lists").glob("*_*"):
            package_list.unlink()
        (root / "etc/machine-id").write_text("")
        (root / "etc/apt/apt.conf.d/90assume-yes").write_text('APT::Get::Assume-Yes "true";\n')
        for timer in ("apt-daily.timer", "apt-daily-upgrade.timer"):
            (root / "etc/systemd/system" / timer).symlink_to("/dev/null")

    def mount_disk(self, path):
        target = self.root / path.lstrip("/")
        self.sandbox.path(target).mkdir(parents=True)
        if target.parent.name == "private":
            self.sandbox.path(target.parent).chmod(0o700)
        if Path("/dev/loop-control").exists():
            image = self.directory / "disk.ext4"
            # The file is sparse. On a small disk, `sojourn doctor` would report low disk space.
            self.sandbox.shell(f"truncate --size 8G {image}; mkfs.ext4 -q -T largefile -J size=4 {image}")
            self.sandbox.shell(f"mount -o loop {image} {target}")
        else:
            print(f"This host has no loop devices, so the disk of {self.name} is a tmpfs.")
            self.sandbox.shell(f"mount -t tmpfs -o size=8G tmpfs {target}")

    def run(self, script, status=0):
        return self.sandbox.shell(f"ssh root@{self.host} {shlex.quote(script)}", status)

    def upload(self, source, path):
        self.sandbox.shell(f"ssh root@{self.host} 'cat >{path}' <{shlex.quote(str(source))}")

    def write(self, path, text, append=False):
        self.run(f'mkdir -p "$(dirname {path})"; printf %s {shlex.quote(text)} {">>" if append else ">"}{path}')

    def listeners(self):
        return listeners(self.sandbox.run("ip", "netns", "exec", self.name, "ss", "-Hltn"))

    def http_port(self, cluster="prod"):
        files = self.sandbox.home / cluster / "clients/application"
        return HttpPort(self.sandbox, f"{self.host}:7301", files / "ca.pem", files / "api-key")

    def unit_property(self, name):
        return self.run(f"systemctl show --value --property {name} sojournd")

    def wait_until_ready(self):
        wait_on_machines(f"{self.name} is ready", lambda: self.unit_property("StatusText") == "Ready")

    def print_log(self):
        print(f"-- {self.name}", self.run("journalctl --no-pager --lines 25 --unit 'sojourn*'", status=None), sep="\n")
