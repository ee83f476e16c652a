"""Several hosts on this machine. Each has its own network namespace, host name and empty `/var/lib`, and nothing else can reach them.

A process holds the namespaces of each host. It ends with its input, so nothing stays behind if a test is killed.
"""

import functools
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

_SWITCH = ("unshare", "--map-root-user", "--net")
_BRIDGE = "ip link add name switch type bridge && ip link set switch up"


@functools.cache
def missing():
    """Return why this machine cannot have such hosts, or None."""
    for tool in ("unshare", "nsenter", "ip"):
        if not shutil.which(tool):
            return f"{tool} is not installed"
    script = f"{_BRIDGE} && ip link add name one type veth peer name two && mount -t tmpfs none /var/lib"
    tried = subprocess.run([*_SWITCH, "--mount", "sh", "-c", script], capture_output=True, text=True, check=False)
    return f"there are no network namespaces: {tried.stderr.strip()}" if tried.returncode else None


class Hosts(ExitStack):
    """`names` has the DNS names of each host. The hosts get the addresses 10.0.0.1, 10.0.0.2 and so on."""

    def __init__(self, names):
        super().__init__()
        self._names = names
        self._pids = {}

    def __enter__(self):
        table = Path(self.enter_context(TemporaryDirectory()), "hosts")
        lines = [
            f"10.0.0.{number} {' '.join(known)}\n" for number, known in enumerate(self._names.values(), 1) if known
        ]
        table.write_text("".join(["127.0.0.1 localhost\n", *lines]), encoding="utf-8")
        switch = self._hold(_SWITCH, _BRIDGE)
        in_switch = _entering(switch, "--net")
        for number, host in enumerate(self._names, 1):
            files = f"mount --bind {table} /etc/hosts && mount -t tmpfs none /var/lib && hostname {host}"
            pid = self._pids[host] = self._hold([*in_switch, "unshare", "--net", "--mount", "--uts"], files)
            cable = f"ip link add name port{number} master switch up type veth peer name eth0 netns {pid}"
            subprocess.run([*in_switch, *cable.split()], check=True)
            address = f"ip address add 10.0.0.{number}/24 dev eth0 && ip link set eth0 up && ip link set lo up"
            subprocess.run([*self.prefix(host, table.parent), "sh", "-c", address], check=True)
        return self

    def _hold(self, unshare, script):
        command = [*unshare, "sh", "-c", f"{script} && echo ready && exec cat"]
        process = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert process.stdout.readline() == b"ready\n", command
        return process.pid

    def prefix(self, host, folder):
        """The start of a command line that runs the rest on this host, in this folder."""
        return _entering(self._pids[host], "--net", "--mount", "--uts", f"--wd={folder}")


def _entering(pid, *options):
    return ["nsenter", f"--target={pid}", "--user", "--preserve-credentials", *options]
