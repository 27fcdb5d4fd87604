"""Containers that boot systemd, and a workstation that reaches them. Use this module only inside the sandbox."""

import re
import shlex
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
HOME = Path.home()
DEADLINE_S = 180
NETWORK = "10.79.0"


def block(name, page="deploy/systemd.md"):
    """Returns the documentation's code block that is marked with this name."""
    pattern = rf"^```\w+ (?:drill|played) {name}\n(.*?)^```"
    found = re.search(pattern, (ROOT / "docs" / page).read_text(), re.DOTALL | re.MULTILINE)
    assert found, f"{page} has no block named {name}"
    return found[1]


def shell(script, status=0):
    """Runs a script on the workstation and returns its output. A `status` of None accepts any exit code."""
    result = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", script],
        cwd=HOME,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )
    assert status in (None, result.returncode), f"exit code {result.returncode}: {script}\n{result.stdout}"
    return result.stdout.strip()


def wait_until(description, condition):
    deadline = time.monotonic() + DEADLINE_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {description}"
        time.sleep(0.25)


def retry(script):
    """Runs a script on the workstation until it succeeds."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        try:
            return shell(script)
        except AssertionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def in_parallel(action, machines):
    with ThreadPoolExecutor(len(machines)) as pool:
        list(pool.map(action, machines))


def create_network():
    shell(f"ip link add machines type bridge; ip addr add {NETWORK}.1/24 dev machines; ip link set machines up")


class Machine:
    """A Debian server, reachable as NAME.example."""

    def __init__(self, name, number):
        self.name = name
        self.host = f"{name}.example"
        self.address = f"{NETWORK}.{10 + number}"
        self.directory = HOME / "machines" / name
        self.root = self.directory / "root"
        with (HOME / "hosts").open("a") as hosts:
            hosts.write(f"{self.address} {self.host}\n")

    def boot(self, tools, disk=None):
        """Boots the machine. If `disk` is a path, an empty file system is mounted there."""
        self.create_file_system(tools / "debian")
        if disk:
            self.mount_disk(disk)
        shell(f"""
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
        with (self.directory / "console.log").open("w") as log:
            command = ["bash", "-ec", join_cgroup, "bash", *nspawn]
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        (self.directory / "nspawn.pid").write_text(str(process.pid))

        def has_booted():
            assert process.poll() is None, (self.directory / "console.log").read_text()
            return self.run("systemctl is-system-running", status=None) in ("running", "degraded")

        wait_until(f"{self.name} has booted", has_booted)

    def create_file_system(self, image):
        for name in ("changes", "work", "root"):
            (self.directory / name).mkdir(parents=True)
        options = f"lowerdir={image},upperdir={self.directory}/changes,workdir={self.directory}/work"
        shell(f"mount -t overlay overlay -o {shlex.quote(options)} {self.root}")
        shutil.copy(HOME / "hosts", self.root / "etc/hosts")
        (self.root / "etc/hostname").write_text(self.name)
        # The machine has no network, and apt would spend seconds parsing Debian's package list.
        for package_list in (self.root / "var/lib/apt/lists").glob("*_*"):
            package_list.unlink()
        (self.root / "etc/machine-id").write_text("")
        (self.root / "etc/apt/apt.conf.d/90assume-yes").write_text('APT::Get::Assume-Yes "true";\n')
        for timer in ("apt-daily.timer", "apt-daily-upgrade.timer"):
            (self.root / "etc/systemd/system" / timer).symlink_to("/dev/null")

    def mount_disk(self, path):
        target = self.root / path.lstrip("/")
        target.mkdir(parents=True)
        if target.parent.name == "private":
            target.parent.chmod(0o700)
        if Path("/dev/loop-control").exists():
            image = self.directory / "disk.ext4"
            # The file is sparse. On a small disk, `sojourn doctor` would report low disk space.
            shell(f"truncate --size 8G {image}; mkfs.ext4 -q -T largefile -J size=4 {image}")
            shell(f"mount -o loop {image} {target}")
        else:
            print(f"This host has no loop devices, so the disk of {self.name} is a tmpfs.")
            shell(f"mount -t tmpfs -o size=8G tmpfs {target}")

    def run(self, script, status=0):
        return shell(f"ssh root@{self.host} {shlex.quote(script)}", status)

    def upload(self, source, path):
        shell(f"ssh root@{self.host} 'cat >{path}' <{shlex.quote(str(source))}")

    def write(self, path, text, append=False):
        self.run(f'mkdir -p "$(dirname {path})"; printf %s {shlex.quote(text)} {">>" if append else ">"}{path}')

    def unit_property(self, name):
        return self.run(f"systemctl show --value --property {name} sojournd")

    def wait_until_ready(self):
        wait_until(f"{self.name} is ready", lambda: self.unit_property("StatusText") == "Ready")

    def print_log(self):
        print(f"-- {self.name}", self.run("journalctl --no-pager --lines 25 --unit 'sojournd*'", status=None), sep="\n")
