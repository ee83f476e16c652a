#!/usr/bin/env python3
"""Stands in for the tools of Kafka that compose files and Testcontainers run. The name under which it is called chooses the tool.

Each tool calls `tautolog`, and prints the lines of Kafka's tool that scripts look for. It refuses each option that it does not know.
"""

from __future__ import annotations

import base64
import json
import os
import re
import socket
import subprocess
import sys
import time
from argparse import ArgumentParser, Namespace
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

TOOL = Path(sys.argv[0]).name.removesuffix(".sh")
WAIT_S = 60.0
"""Kafka's tools wait so long for a broker. Many compose files rely on that, in place of a health check."""


class Parser(ArgumentParser):
    """Reads the options of one tool."""

    def __init__(self) -> None:
        super().__init__(TOOL, allow_abbrev=False)

    def error(self, message: str) -> NoReturn:
        """Refuse the command line."""
        sys.exit(f"{TOOL}: {message}; this is Tautolog's small replacement, see {TOOL} --help and tautolog --help")

    def with_cluster(self, *config_names: str) -> Namespace:
        """Read the command line. `cluster` in the result has the options with which `tautolog` reaches the cluster."""
        self.add_argument("--bootstrap-server", "--broker-list", "-b", required=True)
        self.add_argument("--command-config", *config_names)
        given = self.parse_args()
        if sum(word.partition("=")[0] == "--topic" for word in sys.argv) > 1:
            self.error("give --topic only once")
        addresses = [address.strip().rpartition("://")[2] for address in given.bootstrap_server.strip(", ").split(",")]
        given.addresses = [f"localhost{address}" if address.startswith(":") else address for address in addresses]
        given.cluster = ["--bootstrap", ",".join(given.addresses), *option("--command-config", given.command_config)]
        return given


def option(name: str, value: object) -> list[str]:
    """Return an option of `tautolog`, or nothing for None."""
    return [] if value is None else [f"{name}={value}"]


def tautolog(*arguments: str) -> str:
    """Run a command and return its output. Raises `CalledProcessError`, which has its message."""
    done = subprocess.run(["tautolog", *arguments], capture_output=True, text=True, check=True)
    sys.stderr.write(done.stderr)
    return done.stdout


def wait_for_broker(addresses: list[str]) -> None:
    """Wait until one address accepts a connection. If none does, the next command says so."""
    deadline = time.monotonic() + WAIT_S
    while time.monotonic() < deadline:
        for address in addresses:
            host, _, port = address.rpartition(":")
            if not port.isdecimal() or int(port) > 65_535:
                return
            with suppress(OSError), socket.create_connection((host.strip("[]"), int(port)), 3):
                return
        time.sleep(0.1)


def topics(parser: Parser) -> None:
    """kafka-topics. Except with --create, the topic is a regular expression."""
    actions = parser.add_mutually_exclusive_group(required=True)
    for action in ("list", "create", "describe", "alter", "delete"):
        actions.add_argument(f"--{action}", dest="action", action="store_const", const=action)
    for flag in ("--if-not-exists", "--if-exists", "--exclude-internal"):
        parser.add_argument(flag, action="store_true")
    for name in ("--topic", "--partitions", "--replication-factor"):
        parser.add_argument(name)
    parser.add_argument("--config", action="append", default=[])
    given = parser.with_cluster()
    if given.topic is None and given.action not in {"list", "describe"}:
        parser.error(f"--{given.action} needs --topic")
    if given.action != "create" and (given.config or given.replication_factor):
        parser.error("--config and --replication-factor need --create")
    if given.partitions and given.action not in {"create", "alter"}:
        parser.error("--partitions needs --create or --alter")
    wait_for_broker(given.addresses)
    if given.action == "create":
        create(given)
        return
    pattern = re.compile(".*" if given.topic is None else given.topic.replace(",", "|").replace(" ", ""))
    names = [name for name in topic_names(given) if pattern.fullmatch(name)]
    if not names and given.topic is not None and given.action != "list" and not given.if_exists:
        sys.exit(f"Error while executing topic command : Topic '{given.topic}' does not exist as expected")
    if given.action == "list":
        print("\n".join(names))
    elif given.action == "describe" and names:
        for topic in json.loads(tautolog("topic", "describe", "--json", *given.cluster, "--", *names)):
            describe(topic)
    else:
        for name in names:
            tautolog("topic", given.action, *option("--partitions", given.partitions), *given.cluster, "--", name)


def topic_names(given: Namespace) -> list[str]:
    """Return the names of all topics."""
    listed = json.loads(tautolog("topic", "list", "--internal", "--json", *given.cluster))
    return [topic["topic"] for topic in listed if not (topic["internal"] and given.exclude_internal)]


def create(given: Namespace) -> None:
    """Create a topic. It looks for the topic only after a failure, because another container may create it at the same time."""
    options = [*option("--partitions", given.partitions), *option("--replication-factor", given.replication_factor)]
    options += [f"--config={config}" for config in given.config]
    try:
        tautolog("topic", "create", *options, *given.cluster, "--", given.topic)
    except subprocess.CalledProcessError:
        if not (given.if_not_exists and given.topic in topic_names(given)):
            raise
    else:
        print(f"Created topic {given.topic}.")


def describe(topic: dict[str, Any]) -> None:
    """Print a topic and its partitions."""
    name, partitions = f"Topic: {topic['topic']}", topic["partitions"]
    own = [f"{key}={entry['value']}" for key, entry in topic["configs"].items() if entry["source"] != "DEFAULT_CONFIG"]
    topic_id = base64.urlsafe_b64encode(bytes.fromhex((topic["id"] or "").replace("-", ""))).decode().rstrip("=")
    sizes = f"PartitionCount: {len(partitions)}\tReplicationFactor: {len(partitions[0]['replicas'])}"
    print(f"{name}\tTopicId: {topic_id}\t{sizes}\tConfigs: {','.join(own)}")
    for partition in partitions:
        replicas, isr = (",".join(map(str, partition[key])) for key in ("replicas", "isr"))
        leader = "none" if partition["leader"] < 0 else partition["leader"]
        print(f"\t{name}\tPartition: {partition['partition']}\tLeader: {leader}\tReplicas: {replicas}\tIsr: {isr}")


def broker_api_versions(parser: Parser) -> None:
    """kafka-broker-api-versions, the most common health check. It prints the brokers without their versions."""
    for broker in json.loads(tautolog("cluster", "--json", *parser.with_cluster().cluster))["brokers"]:
        if broker["address"]:
            print(f"{broker['address']} (id: {broker['broker']} rack: {broker['rack'] or 'null'}) -> (\n)")


def cluster(parser: Parser) -> None:
    """kafka-cluster cluster-id."""
    parser.add_argument("command", choices=["cluster-id"])
    given = parser.with_cluster("--config", "-c")
    wait_for_broker(given.addresses)
    print(f"Cluster ID: {json.loads(tautolog('cluster', '--json', *given.cluster))['cluster_id']}")


def console_producer(parser: Parser) -> None:
    """kafka-console-producer."""
    parser.add_argument("--topic", required=True)
    parser.add_argument("--property", "--reader-property", action="append", default=[])
    given = parser.with_cluster("--producer.config")
    properties = dict(text.partition("=")[::2] for text in given.property)
    if unknown := sorted(properties.keys() - {"parse.key", "key.separator"}):
        parser.error(f"the property {unknown[0]} is not supported")
    separator = properties.get("key.separator", "\t") if properties.get("parse.key", "").lower() == "true" else None
    wait_for_broker(given.addresses)
    os.execvp(
        "tautolog", ["tautolog", "produce", *option("--key-separator", separator), *given.cluster, "--", given.topic]
    )


def console_consumer(parser: Parser) -> None:
    """kafka-console-consumer."""
    parser.add_argument("--topic", required=True)
    parser.add_argument("--from-beginning", action="store_true")
    parser.add_argument("--max-messages")
    parser.add_argument("--group")
    given = parser.with_cluster("--consumer.config")
    options = ["--follow", "--from", "earliest" if given.from_beginning else "latest"]
    options += [*option("--max", given.max_messages), *option("--group", given.group)]
    wait_for_broker(given.addresses)
    os.execvp("tautolog", ["tautolog", "consume", *options, *given.cluster, "--", given.topic])


def storage(parser: Parser) -> None:
    """kafka-storage. A broker prepares its directory at its first start, so `format` has nothing to do."""
    parser.add_argument("command", choices=["random-uuid", "format"])
    parser.add_argument("--ignore-formatted", "-g", action="store_true")
    parser.add_argument("--cluster-id", "-t")
    parser.add_argument("--config", "-c")
    if parser.parse_args().command == "random-uuid":
        print(base64.urlsafe_b64encode(b"\0" + os.urandom(15)).decode().rstrip("="))  # it must not begin with a hyphen
    else:
        print(f"{TOOL}: Tautolog needs no format, and takes the id of its cluster from CLUSTER_ID")


TOOLS = {
    "kafka-topics": topics,
    "kafka-broker-api-versions": broker_api_versions,
    "kafka-cluster": cluster,
    "kafka-console-producer": console_producer,
    "kafka-console-consumer": console_consumer,
    "kafka-storage": storage,
}

if __name__ == "__main__":
    try:
        TOOLS[TOOL](Parser())
    except subprocess.CalledProcessError as error:
        sys.exit(error.stderr.rstrip())
    except re.error as error:
        sys.exit(f"{TOOL}: --topic is no regular expression: {error}")
