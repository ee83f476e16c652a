"""The brokers that are compared: Tautolog from this folder or from a commit, and Apache Kafka. Each runs as one broker or as three."""

from __future__ import annotations

import copy
import io
import os
import shutil
import signal
import subprocess
import zipfile
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import tautolog
from benchmarks.brokers.imitated_disk import HARD_DISK, ImitatedDisk, Speed
from tautolog.core.metadata.acls import Operation, PatternType, Permission, ResourceType
from tautolog.experiments.systems import kafka
from tautolog.local.ports import free_ports
from tautolog.local.python import TAUTOLOG
from tautolog.local.served import Served
from tautolog.protocol.messages.api_keys import CREATE_ACLS
from tautolog.protocol.messages.create_acls import AclCreation, CreateAclsRequest

ROOT = Path(__file__).parents[2]
PACKAGES = ("reference", "spec", "checkers", "files")
SMALL_TOPICS = {
    f"{topic}.num.partitions": "3"
    for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic")
}
"""With the default of 50 partitions, the brokers would still create these topics during a measurement."""
CLUSTER = {"min.insync.replicas": "2", **SMALL_TOPICS}
SECURE = {
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.jaas.config": 'PlainLoginModule required user_bench="secret";',
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "allow.anonymous.listeners": "PLAINTEXT",
}
"""The clients of a load authenticate and need ACLs. Their topics are created and checked without TLS."""
LOGIN = {
    "security.protocol": "SASL_SSL",
    "sasl.mechanism": "PLAIN",
    "sasl.username": "bench",
    "sasl.password": "secret",
}


class Source(NamedTuple):
    """The code of Tautolog: its folder, and its version with the commit."""

    folder: Path
    version: str


def _git(*arguments: str) -> bytes:
    done = subprocess.run(["git", "-C", str(ROOT), *arguments], capture_output=True, check=False)
    if done.returncode:
        raise OSError(done.stderr.decode().strip())
    return done.stdout


def working_tree() -> Source:
    try:
        commit = _git("rev-parse", "--short", "HEAD").decode().strip()
        changed = _git("status", "--porcelain", "--", *PACKAGES)
    except OSError:  # this is no clone
        return Source(ROOT, tautolog.__version__)
    return Source(ROOT, f"{tautolog.__version__} ({commit}{', changed' if changed else ''})")


def export(revision: str, folder: Path) -> Source:
    """Copy the code of a commit into a folder. Raises `OSError` if there is no such commit."""
    commit = _git("rev-parse", "--short", "--verify", "--end-of-options", f"{revision}^{{commit}}").decode().strip()
    present = _git("ls-tree", "--name-only", commit, *PACKAGES).decode().split()
    if "reference" not in present:
        raise OSError("this commit has no broker")
    with zipfile.ZipFile(io.BytesIO(_git("archive", "--format=zip", commit, *present))) as archive:
        archive.extractall(folder)
    return Source(folder, commit)


class Brokers(ABC):
    """One broker, or a cluster whose brokers are numbered from 1. Each topic has a replica on each broker."""

    compiles = False

    def __init__(self, folder: Path, count: int, fsync: str, *, can_slow: bool = False) -> None:
        self._disk = ImitatedDisk(folder) if can_slow else None
        self._environment = self._disk.environment if self._disk else {}
        self.folder = folder
        self.count = count
        self.fsync = fsync
        self.topic_configs: Mapping[str, str] = {}
        self.tls_client: Mapping[str, str] = {}
        """The settings with which librdkafka connects to the listener with TLS."""

    @property
    @abstractmethod
    def bootstrap(self) -> str:
        """The addresses for clients."""

    @abstractmethod
    def version(self) -> str: ...

    @abstractmethod
    def pids(self) -> list[int]: ...

    @abstractmethod
    def start(self) -> None:
        """Start all brokers, and wait until they answer."""

    @abstractmethod
    def stop(self) -> None:
        """End all brokers."""

    @abstractmethod
    def end(self, number: int, how: signal.Signals) -> None:
        """End one broker, and wait until it has ended."""

    @abstractmethod
    def restart(self, number: int) -> None:
        """Start a broker that has ended."""

    @abstractmethod
    def variant(self, fsync: str | None, *, tls: bool) -> AbstractContextManager[Brokers]:
        """These brokers with another sync policy, or with TLS."""

    def slow_disk(self, speed: Speed = HARD_DISK) -> AbstractContextManager[None]:
        """Slow down the syncs in this block."""
        assert self._disk is not None, "these brokers were started with `can_slow`"
        return self._disk.slowed(speed)

    def answers(self) -> bool:
        """Whether each broker answers."""
        ports = [address.rpartition(":")[2] for address in self.bootstrap.split(",")]
        return all(port.isdecimal() and kafka.answers(int(port)) for port in ports)

    def connect(self, queue: str, size: int = 100, together: int = 1) -> kafka.KafkaClient:
        """A client of prepared bytes with a new topic, for one broker."""
        return kafka.KafkaClient(int(self.bootstrap.rpartition(":")[2]), queue, size, together)

    def _listen_with_tls(self, port: int) -> dict[str, str]:
        """Make a certificate, and return the broker configs that use it."""
        import trustme
        from cryptography.hazmat.primitives import serialization as formats

        authority = trustme.CA()
        issued = authority.issue_cert("127.0.0.1")
        key = formats.load_pem_private_key(issued.private_key_pem.bytes(), None)
        pkcs8 = key.private_bytes(formats.Encoding.PEM, formats.PrivateFormat.PKCS8, formats.NoEncryption())  # for Java
        self.folder.mkdir(parents=True, exist_ok=True)
        (self.folder / "broker.pem").write_bytes(pkcs8 + issued.cert_chain_pems[0].bytes())
        self.tls_client = {
            "bootstrap.servers": f"127.0.0.1:{port}",
            "security.protocol": "SSL",
            "ssl.ca.pem": authority.cert_pem.bytes().decode(),
        }
        return {"ssl.keystore.type": "PEM", "ssl.keystore.location": str(self.folder / "broker.pem")}


class _Operator(kafka.KafkaClient):
    def _create(self) -> None:
        """It needs no topic."""

    def allow_user(self) -> None:
        """Let the user of `LOGIN` use the topics and the groups of the loads."""
        acls = [
            AclCreation(kind, "bench-", PatternType.PREFIXED, "User:bench", "*", Operation.ALL, Permission.ALLOW)
            for kind in (ResourceType.TOPIC, ResourceType.GROUP)
        ]
        if any(result.error_code for result in self._ask((CREATE_ACLS, 3), CreateAclsRequest(acls)).results):
            raise OSError("the ACLs were not created")


class Ours(Brokers):
    def __init__(
        self,
        folder: Path,
        count: int,
        fsync: str,
        source: Source,
        *,
        tls: bool = False,
        can_slow: bool = False,
        secure: bool = False,
    ) -> None:
        super().__init__(folder, count, fsync, can_slow=can_slow)
        self._source = source
        path = os.pathsep.join(str(source.folder / package) for package in PACKAGES)
        variables = [f"{name}={value}" for name, value in self._environment.items()]
        # Without compiled files, each start would compile the broker again.
        program = ("env", f"PYTHONPATH={path}", "PYTHONDONTWRITEBYTECODE=", *variables, *TAUTOLOG)
        settings = CLUSTER if count > 1 else {}
        self._served = Served(
            folder, settings, brokers=count, fsync=fsync, arguments=("--log-level", "warning"), program=program
        )
        if tls or secure:
            plain, encrypted = free_ports(2)
            protocol = "SASL_SSL" if secure else "SSL"
            self._served.port = plain
            self._served.settings |= self._listen_with_tls(encrypted)
            self._served.settings["listeners"] = f"PLAINTEXT://127.0.0.1:{plain},{protocol}://127.0.0.1:{encrypted}"
        if secure:
            self._served.settings |= SECURE
            self._served.arguments = (*self._served.arguments, "--metrics", "127.0.0.1:0")
            self.tls_client = {**self.tls_client, **LOGIN}

    @property
    def bootstrap(self) -> str:
        return self._served.bootstrap

    def version(self) -> str:
        return self._source.version

    def pids(self) -> list[int]:
        found = [self._served.pid]
        for number in range(1, self.count + 1) if self.count > 1 else ():
            with suppress(FileNotFoundError):  # this broker has ended
                found.append(self._served.pid_of(number))
        return found

    def start(self) -> None:
        self._served.start()

    def stop(self) -> None:
        self._served.stop()

    def end(self, number: int, how: signal.Signals) -> None:
        self._served.end(number, how)

    def restart(self, number: int) -> None:
        self._served.restart(number)

    @contextmanager
    def variant(
        self, fsync: str | None, *, tls: bool, can_slow: bool = False, secure: bool = False
    ) -> Iterator[Brokers]:
        """The sync policy is an option of the process, so another one starts."""
        other = Ours(
            self.folder.with_name(f"{self.folder.name}-{fsync}"),
            self.count,
            fsync or self.fsync,
            self._source,
            tls=tls,
            can_slow=can_slow,
            secure=secure,
        )
        try:
            other.start()
            if secure:
                with _Operator(other._served.port, "none") as operator:
                    operator.allow_user()
            yield other
        finally:
            other.stop()
            shutil.rmtree(
                other.folder, ignore_errors=True
            )  # the next variant must find neither its ACLs nor its topics


class _KafkaNode(kafka.ApacheKafka):
    environment: Mapping[str, str]

    def _environment(self) -> Mapping[str, str]:
        return self.environment


class Kafka(Brokers):
    """Each node is both a broker and a controller. Its heap has the size that Kafka's start script gives it."""

    compiles = True

    def __init__(self, folder: Path, count: int, *, can_slow: bool = False) -> None:
        super().__init__(folder, count, "never", can_slow=can_slow)
        settings = dict(kafka.FOR_MEASUREMENTS)
        if count > 1:
            settings |= CLUSTER | {"offsets.topic.replication.factor": "3"}
            for topic in ("transaction.state.log", "share.coordinator.state.topic"):
                settings |= {f"{topic}.replication.factor": "3", f"{topic}.min.isr": "2"}
        self._nodes = [
            _KafkaNode(folder / str(number), settings=settings, node_id=number) for number in range(1, count + 1)
        ]
        for node in self._nodes:
            node.nodes = self._nodes
            node.environment = self._environment
        if count == 1:
            (node,), (port,) = self._nodes, free_ports(1)
            listeners = f"PLAINTEXT://{node.bootstrap},SSL://127.0.0.1:{port}"
            node.settings = settings | self._listen_with_tls(port)
            node.settings["listeners"] = f"{listeners},CONTROLLER://127.0.0.1:{node.controller_port}"
            node.settings["listener.security.protocol.map"] = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL"

    @property
    def bootstrap(self) -> str:
        return ",".join(node.bootstrap for node in self._nodes)

    def version(self) -> str:
        return kafka.ApacheKafka.version()

    def pids(self) -> list[int]:
        return [node.process.pid for node in self._nodes if node.process is not None]

    def start(self) -> None:
        for node in self._nodes:
            node.prepare()
        kafka.start_all(self._nodes)

    def stop(self) -> None:
        for node in self._nodes:
            node.kill()  # the last broker of a cluster would wait for a controller that has gone

    def end(self, number: int, how: signal.Signals) -> None:
        self._nodes[number - 1].process.end(how)

    def restart(self, number: int) -> None:
        self._nodes[number - 1].start()

    @contextmanager
    def variant(self, fsync: str | None, *, can_slow: bool = False, **_: bool) -> Iterator[Brokers]:
        """The sync policy is a config of the topic, and it always has TLS. So only a slow disk needs another process."""
        with ExitStack() as stack:
            other = copy.copy(self)
            if can_slow:
                other = Kafka(self.folder.with_name(f"{self.folder.name}-slow"), self.count, can_slow=True)
                stack.callback(shutil.rmtree, other.folder, ignore_errors=True)
                stack.callback(other.stop)
                other.start()
            other.topic_configs = {"flush.messages": "1"} if fsync == "always" else {}
            yield other
