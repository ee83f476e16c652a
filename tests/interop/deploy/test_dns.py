"""The cluster of `deploy/compose.yaml` with the system's resolver, and a name server that fails."""

import json
import sys

import pytest
import yaml

from support import name_server
from support.containers import DEPLOY, IMAGE_COMMAND, Site
from support.sizes import size

SERVICES = yaml.safe_load((DEPLOY / "compose.yaml").read_text("utf-8"))["services"]
ADDRESSES = {name: f"10.0.0.{number}" for number, name in enumerate(SERVICES, 1)}
NAME_SERVER = "10.0.0.4"
NEW_ADDRESS = "10.0.0.50"


class NamedCluster:
    """The nodes ask the name server. The client has a hosts file, because its lookups are not tested."""

    def __init__(self, site, variables):
        self.site, self.variables, self.processes = site, variables, {}
        self.publish(ADDRESSES)
        server = site.start("client", [sys.executable, name_server.__file__, NAME_SERVER, "names.json"], {})
        site.await_line("client", server, "ready")
        for name in SERVICES:
            site.run(name, "sh", "-c", f"rm -f /etc/resolv.conf; echo nameserver {NAME_SERVER} >/etc/resolv.conf")

    def start(self, *names):
        for name in names:
            own = {key: str(value) for key, value in SERVICES[name]["environment"].items()}
            self.processes[name] = self.site.start(name, IMAGE_COMMAND, own | self.variables)
        self.site.await_ready({name: self.processes[name] for name in names})

    def publish(self, addresses):
        self.respond_with({name: ([address], 0) for name, address in addresses.items()})
        table = "".join(f"{address} {name}\n" for name, address in addresses.items())
        self.site.run("client", "tee", "/etc/hosts", text=table)

    def respond_with(self, names):
        written = self.site.folder / "names.new"
        written.write_text(json.dumps(names), "utf-8")
        written.replace(written.with_suffix(".json"))

    def command(self, node, *arguments, text=None):
        return self.site.run("client", "tautolog", *arguments, "--bootstrap", f"{node}:9092", text=text)


@pytest.mark.parametrize("loop", size(["uvloop"], ["uvloop", "asyncio"]))
def test_cluster_fails_over_without_dns_and_follows_a_node_to_a_new_address(tmp_path, loop):
    variables = {}
    if loop == "asyncio":
        (tmp_path / "uvloop.py").write_text("raise ImportError", "utf-8")
        variables["PYTHONPATH"] = str(tmp_path)
    with Site(tmp_path, {name: [] for name in SERVICES}) as site:
        cluster = NamedCluster(site, variables)
        cluster.start(*SERVICES)
        cluster.command("broker-1", "topic", "create", "orders", "--partitions", "3")
        dead = f"broker-{json.loads(cluster.command('broker-1', 'cluster', '--json'))['controller']}"
        alive = next(name for name in SERVICES if name != dead)

        cluster.respond_with(dict.fromkeys(SERVICES, (None, 4)))
        site.kill(cluster.processes[dead])
        for partition in range(3):
            cluster.command(alive, "produce", "orders", "--partition", str(partition), text="order\n")

        site.run(dead, "sh", "-c", f"ip address flush dev eth0 && ip address add {NEW_ADDRESS}/24 dev eth0")
        cluster.publish(ADDRESSES | {dead: NEW_ADDRESS})
        cluster.start(dead)
        cluster.command(alive, "cluster", "health", "--wait", "120")
        assert cluster.command(dead, "consume", "orders") == "order\n" * 3
