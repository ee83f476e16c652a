"""Stands in for containers of `deploy/Dockerfile`: each is a host of `hosts.py` with the scripts and the variables of the image."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from support import hosts as namespaces
from support.served import wait_for

DEPLOY = Path(__file__).parents[2] / "deploy"
DOCKERFILE = (DEPLOY / "Dockerfile").read_text("utf-8")
IMAGE_COMMAND = json.loads(re.search(r"^CMD (.*)", DOCKERFILE, re.MULTILINE)[1])
HEALTH_CHECK = json.loads(re.search(r"^HEALTHCHECK .* CMD (.*)", DOCKERFILE, re.MULTILINE)[1])
VARIABLES = dict(re.findall(r"^ENV (TAUTOLOG_\w+)=(.*)", DOCKERFILE, re.MULTILINE))
PATH = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
INSTALL = f"""set -e
mount -t tmpfs none /dev/shm
names=$(cat /etc/hosts)
for folder in /etc /opt /usr/bin; do
  layer=/dev/shm/layers$folder
  mkdir -p $layer/upper $layer/work
  mount -t overlay overlay -o lowerdir=$folder,upperdir=$layer/upper,workdir=$layer/work $folder
done
rm /etc/hosts
echo "$names" >/etc/hosts
{shlex.quote(str(DEPLOY / "image" / "install"))}
"""
"""Only the host sees what it writes to these folders."""


class Site(ExitStack):
    """The hosts of one test, a host for clients, and their processes."""

    def __init__(self, folder, names):
        super().__init__()
        if why := namespaces.missing():
            pytest.skip(why)
        self.folder = folder
        self.hosts = self.enter_context(namespaces.Hosts(names | {"client": []}))
        self.environment = {name: text for name, text in os.environ.items() if not name.startswith("KAFKA_")}
        self.environment |= VARIABLES | {"PATH": PATH}
        for host in [*names, "client"]:
            self.run(host, "sh", "-c", INSTALL)

    def start(self, host, command, variables):
        with (self.folder / host).open("w") as log:
            line, environment = [*self.hosts.prefix(host, self.folder), *command], self.environment | variables
            process = subprocess.Popen(line, env=environment, stdout=log, stderr=log, start_new_session=True)
        self.enter_context(process)
        self.callback(_stop, process)
        return process

    def kill(self, process):
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    def await_line(self, host, process, pattern):
        """Wait until the log of the host has a line, and return the log."""
        log = self.folder / host
        wait_for(lambda: re.search(pattern, log.read_text()) or process.poll() is not None)
        assert process.poll() is None, log.read_text()
        return log.read_text()

    def await_ready(self, processes):
        for host, process in processes.items():
            assert "no effect" not in self.await_line(host, process, "ready on")

    def run(self, host, *command, text=None, code=0):
        """Return the output of a command, or its errors if it must fail."""
        line = [*self.hosts.prefix(host, self.folder), *command]
        done = subprocess.run(line, env=self.environment, input=text, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stderr
        return done.stderr if code else done.stdout

    def assert_replicates(self, bootstrap):
        cluster = ["orders", "--bootstrap", bootstrap]
        assert "replication factor 3" in self.run("client", "tautolog", "topic", "create", *cluster)
        self.run("client", "tautolog", "produce", *cluster, text="one\n")
        assert self.run("client", "tautolog", "consume", *cluster) == "one\n"


def _stop(process):
    """A shell may stand before the broker, so the signal goes to the group."""
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGTERM)
