"""Real nodes get new certificates while they run."""

import json
import re
from contextlib import ExitStack

from support.asking import ask_until
from support.command import command
from support.forking import Served
from support.observed import metrics_urls, scrape
from support.served import TIMEOUT_S, wait_for
from support.wire.node_certificates import Pair, node_settings, trust, write
from tautolog.local.ports import free_ports

CA = Pair("ca", left=3000)


class Node(Served):
    def command(self):
        return [*self.program, "serve", *(f"--set={name}={value}" for name, value in self.settings.items())]


def node(folder, **settings):
    folder.mkdir()
    Pair("node", CA).install(folder)
    trust(folder, CA)
    named = {name.replace("_", "."): value for name, value in settings.items()}
    return Node(folder, node_settings(folder) | {"log.dirs": folder / "data"} | named)


def run(line, folder, ports):
    bootstrap = ",".join(f"localhost:{port}" for port in ports)
    security = ["-X", "security.protocol=SSL", "-X", f"ssl.ca.location={folder / 'ca.crt'}"]
    return command(*line.split(), "--bootstrap", bootstrap, *security)


def test_cluster_names_refused_certificates_and_survives_the_loss_of_its_controller(tmp_path):
    """Node 3 is only a controller, so no client makes it look at its files, and no client can ask it."""
    ports = free_ports(5)
    of_nodes = ports[:3]
    of_clients = ports[3:]
    common = {
        "cluster_id": "orders",
        "controller_quorum_voters": ",".join(f"{n}@localhost:{port}" for n, port in enumerate(of_nodes, 1)),
        "broker_heartbeat_interval_ms": 500,
    }
    nodes = []
    for number, port in enumerate(of_nodes, 1):
        own = {"process_roles": "controller", "listeners": f"CONTROLLER://127.0.0.1:{port}"}
        if number < 3:
            own = {
                "listeners": f"SSL://127.0.0.1:{of_clients[number - 1]},{own['listeners']}",
                "advertised_listeners": f"SSL://localhost:{of_clients[number - 1]}",
            }
        nodes.append(node(tmp_path / str(number), node_id=number, **common, **own))

    def ask(line):
        return run(line, nodes[0].folder, of_clients)

    def problems():
        return json.loads(ask("cluster health --json")[1])["problems"]

    with ExitStack() as stack:
        for each in nodes:
            stack.callback(each.stop)
            each.launch()
        for each in nodes:
            each.await_ready()
        assert ask(f"cluster health --wait {TIMEOUT_S}") == (0, "the cluster is healthy\n")

        Pair("node", CA, only_server=True).install(nodes[0].folder)
        Pair("kafka2", CA).install(nodes[1].folder)
        Pair("node", CA, only_server=True).install(nodes[2].folder)
        ask_until(lambda: [problem["kind"] for problem in problems()] == ["certificate-unusable"] * 3)
        assert "reports that node 3 keeps its old certificate" in str(problems())
        code, text = ask("cluster ok-to-stop 3")
        assert (code, "[certificate-unusable]" in text) == (1, True), text

        leader = next(row["node"] for row in json.loads(ask("cluster voters --json")[1]) if row["state"] == "leader")
        nodes[leader - 1].kill()
        ask_until(lambda: ask("topic create after --replication-factor 1")[0] == 0 or "after" in ask("topic list")[1])

        for each in nodes:
            Pair("node", CA).install(each.folder)
        nodes[leader - 1].start()
        assert ask(f"cluster health --wait {TIMEOUT_S}") == (0, "the cluster is healthy\n")
        assert ask(f"cluster ok-to-stop 3 --wait {TIMEOUT_S}") == (0, "node 3 can stop now\n")

        for broken in (1, 3):  # a key without its certificate stops the next start of that node alone
            pair = Pair("node", CA)
            write(nodes[broken - 1].folder / "node.key", pair.key)
            ask_until(problems)
            verdicts = {number: ask(f"cluster ok-to-stop {number}")[1] for number in (1, 2, 3)}
            refused = [number for number, text in verdicts.items() if re.search("error: .*not-loaded", text)]
            assert refused == [broken], verdicts
            pair.install(nodes[broken - 1].folder)
            ask_until(lambda: not problems())

        Pair("node", CA, age=360, left=-1).install(nodes[1].folder)
        (problem,) = problems()
        assert (problem["kind"], problem["nodes"]) == ("certificate-expired", [2])
        assert problem["advice"].startswith("renew")


def test_broker_warns_before_its_certificate_expires_and_advises_a_renewal_afterwards(tmp_path):
    (port,) = free_ports(1)
    listeners = {"listeners": f"SSL://127.0.0.1:{port}", "advertised_listeners": f"SSL://localhost:{port}"}
    with node(tmp_path / "1", metrics="127.0.0.1:0", **listeners) as broker:
        old = Pair("node", CA, age=360, left=5)
        old.install(broker.folder)
        code, text = run("cluster health", broker.folder, [port])
        assert (code, "[certificate-expires]" in text) == (0, True), text
        metrics = scrape(metrics_urls(broker)[0])
        assert metrics["tautolog_certificate_expiration_timestamp_seconds", "SSL"] == old.end.timestamp()
        assert metrics["tautolog_cluster_problems", "certificate-expires", "warning"] == 1

        Pair("node", CA, age=360, left=-1).install(broker.folder)
        code, text = run("cluster health", broker.folder, [port])
        assert (code, "renew it" in text, "recover" in text) == (1, True, False), text
        wait_for(lambda: "has a certificate that expired at" in broker.log_text())

        Pair("node", CA).install(broker.folder)
        assert run("cluster health", broker.folder, [port]) == (0, "the cluster is healthy\n")
