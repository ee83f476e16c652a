"""The systems with Kafka's protocol: Tautolog and Apache Kafka.

Apache Kafka needs Java 17. Its jars are in `$KAFKA_HOME/libs`. Otherwise Maven downloads them once (54 MB) to the
user's cache.
"""

from __future__ import annotations

import os
import shutil
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import tautolog
from tautolog.experiments.systems.client import TIMEOUT_S, Client
from tautolog.experiments.systems.system import System
from tautolog.local.ports import free_port
from tautolog.local.served import Served
from tautolog.protocol.codec import decode_response, encode_request
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.record import build

VERSION: Final = "4.4.0"
CACHE: Final = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "apache-kafka" / f"{VERSION}-log4j"
CLUSTER_ID: Final = "dGF1dG9sb2ctb3JhY2xlLQ"
POM: Final = """<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>tautolog</groupId><artifactId>oracle</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>{v}</version></dependency>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka-tools</artifactId><version>{v}</version></dependency>
    <dependency>
      <groupId>org.apache.logging.log4j</groupId><artifactId>log4j-slf4j-impl</artifactId><version>2.25.4</version>
    </dependency>
  </dependencies>
</project>
"""
LOGGING: Final = """rootLogger.level = warn
rootLogger.appenderRef.all.ref = all
appender.all.type = Console
appender.all.name = all
appender.all.layout.type = PatternLayout
appender.all.layout.pattern = [%d{ISO8601}{UTC}] %p %m (%c{1})%n
"""
PRODUCE: Final = api_keys.PRODUCE, 8
FETCH: Final = api_keys.FETCH, 11
CREATE_TOPICS: Final = api_keys.CREATE_TOPICS, 5
DELETE_TOPICS: Final = api_keys.DELETE_TOPICS, 5
API_VERSIONS: Final = api_keys.API_VERSIONS, 0
"""The API key and the version of each request."""
FETCH_BYTES: Final = 1 << 22
FOR_MEASUREMENTS: Final = {
    # The kernel sizes the buffers of sockets, as it does for the other systems. Kafka's defaults are 64 to 100 KB.
    "socket.send.buffer.bytes": "-1",
    "socket.receive.buffer.bytes": "-1",
    "replica.socket.receive.buffer.bytes": "-1",
    # The files of a deleted topic go at once. By default they stay for a minute, and would be written to the disk in later turns.
    "log.segment.delete.delay.ms": "100",
    "log.initial.task.delay.ms": "100",
    # Kafka syncs a segment when it is full. A turn writes less than this, so the disk stays out of the measurement.
    "log.segment.bytes": str(2**31 - 1),
}
"""The settings of Apache Kafka in a comparison."""


class KafkaClient(Client):
    """Kafka's protocol with `acks=all`. `together` messages are one batch and one request."""

    def _ask(self, api: tuple[int, int], message: Message) -> Any:
        self._send_request(api, message)
        return self._answer(api)

    def _send_request(self, api: tuple[int, int], message: Message) -> None:
        self._socket.sendall(_request(api, message))

    def _answer(self, api: tuple[int, int]) -> Any:
        return decode_response(*api, self._exactly(int.from_bytes(self._exactly(4), "big")))[1]

    def _create(self) -> None:
        answer = self._ask(CREATE_TOPICS, CreateTopicsRequest([CreatableTopic(self.queue, 1, 1)], 10_000))
        if answer.topics[0].error_code:
            raise OSError(f"the topic was not created: error {answer.topics[0].error_code}")
        deadline = time.monotonic() + TIMEOUT_S
        while self._fetch(0).error_code and time.monotonic() < deadline:
            time.sleep(0.01)  # the partition has no leader yet

    def _encode(self) -> bytes:
        self.in_request = self.together
        self._batch = bytes(build([(None, self.value)] * self.together, timestamp=time.time_ns() // 1_000_000))
        data = TopicProduceData(name=self.queue, partition_data=[PartitionProduceData(0, self._batch)])
        return _request(PRODUCE, ProduceRequest(acks=-1, timeout_ms=10_000, topic_data=[data]))

    def _confirmed(self, data: bytes) -> tuple[int, bytes]:
        """All answers have the same length. The error code lies behind the topic's name and the partition."""
        size = 4 + int.from_bytes(data[:4], "big")
        count = len(data) // size
        if any(data[23 + len(self.queue) : count * size : size]):
            raise OSError("the broker refused a batch")
        return count * self.together, data[count * size :]

    def _fetch(self, offset: int) -> Any:
        partition = FetchPartition(0, fetch_offset=offset, partition_max_bytes=FETCH_BYTES)
        topic = FetchTopic(self.queue, partitions=[partition])
        request = FetchRequest(max_wait_ms=0, min_bytes=0, max_bytes=FETCH_BYTES, topics=[topic])
        return self._ask(FETCH, request).responses[0].partitions[0]

    def read(self, count: int) -> None:
        """Fetch from offset 0 on. The rest of an incomplete batch is fetched again."""
        offset = 0
        progressed_at = time.monotonic()
        while offset < count:
            found = self._fetch(offset)
            batches = len(found.records or b"") // len(self._batch)
            if batches:
                progressed_at = time.monotonic()
            elif found.error_code or time.monotonic() > progressed_at + TIMEOUT_S:  # a slow disk sends no records
                raise OSError(f"there are no messages at offset {offset}: error {found.error_code}")
            offset += batches * self.together

    def _stored(self, expected: int) -> int:
        return int(self._fetch(expected - 1).high_watermark)

    def delete(self) -> None:
        self._ask(DELETE_TOPICS, DeleteTopicsRequest(topic_names=[self.queue], timeout_ms=10_000))


def _request(api: tuple[int, int], message: Message) -> bytes:
    return b"".join(encode_request(*api, 1, "systems", message))


def answers(port: int) -> bool:
    """Whether the broker answers an ApiVersions request."""
    request = struct.pack(">ihhih", 10, *API_VERSIONS, 1, -1)
    try:
        with socket.create_connection(("127.0.0.1", port), 0.5) as connection:
            connection.sendall(request)
            return connection.recv(10)[8:10] == b"\0\0"
    except OSError:
        return False


class KafkaSystem(System):
    """A server that speaks Kafka's protocol."""

    def connect(self, queue: str, size: int = 100, together: int = 1) -> KafkaClient:
        """A client with a new topic."""
        return KafkaClient(self.port, queue, size, together)

    def _answers(self) -> bool:
        return answers(self.port)


class Tautolog(KafkaSystem):
    """This package."""

    name = "Tautolog"
    program = sys.executable

    @classmethod
    def version(cls) -> str:
        return tautolog.__version__

    def _command(self) -> list[str]:
        served = Served(self.folder, fsync="interval", arguments=("--log-level", "warning"))
        served.port = self.port
        return served.command()


class ApacheKafka(KafkaSystem):
    """One broker and controller in one process. `nodes` are all controllers of its cluster."""

    name = "Apache Kafka"
    program = "java"
    install = "apt-get install openjdk-17-jre-headless maven"
    start_s = 240.0
    compiles = True

    def __init__(
        self,
        folder: Path,
        *,
        settings: Mapping[str, str] | None = None,
        heap: str = "1g",
        node_id: int = 1,
        levels: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(folder)
        self.settings = settings or {}
        self.heap = heap
        self.node_id = node_id
        self.levels = levels or {}
        """The level of each logger that writes more than warnings to `server.log`."""
        self.controller_port = free_port()
        self.nodes: Sequence[ApacheKafka] = [self]
        self._properties = folder / "server.properties"
        self._logging = folder / "log4j2.properties"

    @classmethod
    def missing(cls) -> str | None:
        """Return the reason why Apache Kafka cannot run, or None. This downloads missing jars."""
        home = os.environ.get("KAFKA_HOME")
        if cls.find() is None:
            return f"java is not installed: {cls.install}"
        if home is not None:
            return None if _jars() else f"KAFKA_HOME={home}: there is no Apache Kafka in this folder"
        return download(VERSION)

    @classmethod
    def version(cls) -> str:
        """The version in the file name of the main jar."""
        return _jars()[0].stem.partition("-")[2]

    def prepare(self) -> None:
        """Write the settings, and format a new data folder."""
        self.folder.mkdir(parents=True, exist_ok=True)
        lines = {
            "process.roles": "broker,controller",
            "node.id": str(self.node_id),
            "controller.quorum.voters": ",".join(f"{n.node_id}@127.0.0.1:{n.controller_port}" for n in self.nodes),
            "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://127.0.0.1:{self.controller_port}",
            "controller.listener.names": "CONTROLLER",
            "inter.broker.listener.name": "PLAINTEXT",
            "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
            "log.dirs": str(self.folder / "data"),
            "offsets.topic.replication.factor": "1",
            "transaction.state.log.replication.factor": "1",
            "transaction.state.log.min.isr": "1",
            "share.coordinator.state.topic.replication.factor": "1",
            "share.coordinator.state.topic.min.isr": "1",
            **self.settings,
        }
        self._properties.write_text("".join(f"{name}={value}\n" for name, value in lines.items()), encoding="utf-8")
        loggers = "".join(
            f"logger.{n}.name = {k}\nlogger.{n}.level = {v}\n" for n, (k, v) in enumerate(self.levels.items())
        )
        self._logging.write_text(LOGGING + loggers, encoding="utf-8")
        if not (self.folder / "data" / "meta.properties").exists():
            tool = self.java("128m", "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", str(self._properties))
            subprocess.run(tool, check=True, capture_output=True, timeout=self.start_s)

    def _command(self) -> list[str]:
        self.prepare()
        return self.java(self.heap, "kafka.Kafka", str(self._properties))

    def java(self, heap: str, main: str, *arguments: str) -> list[str]:
        """The command line of one of Apache Kafka's programs."""
        options = [f"-Xms{heap}", f"-Xmx{heap}", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-Djava.awt.headless=true"]
        options.append(f"-Dlog4j2.configurationFile={self._logging}")
        return [self.program, *options, "-cp", class_path(), main, *arguments]


def class_path() -> str:
    """The jars of Apache Kafka and its clients, for `java -cp`."""
    return f"{_jars()[0].parent}/*"


def _jars() -> list[Path]:
    """The main jar, in a list."""
    home = os.environ.get("KAFKA_HOME")
    return list((Path(home, "libs") if home else CACHE).glob("kafka_2*-*.jar"))


def cache_of(version: str) -> Path:
    """The folder to which `download` copies the jars of a release."""
    return CACHE.with_name(CACHE.name.replace(VERSION, version))


def download(version: str) -> str | None:
    """Let Maven copy the jars of a release to the user's cache, unless they are there. Return a sentence if that fails."""
    cache = cache_of(version)
    if (cache / "done").exists():
        return None
    if shutil.which("mvn") is None:
        return "set KAFKA_HOME to its folder, or install Maven, which downloads it: apt-get install maven"
    cache.mkdir(parents=True, exist_ok=True)
    pom = cache / "pom.xml"
    pom.write_text(POM.format(v=version), encoding="utf-8")
    command = ["mvn", "-q", "-B", "-f", str(pom), "dependency:copy-dependencies", f"-DoutputDirectory={cache}"]
    try:
        subprocess.run(command, check=True, capture_output=True, timeout=600)
    except subprocess.SubprocessError as error:
        return f"Maven could not download Apache Kafka {version}: {error}"
    (cache / "done").touch()
    return None


def cluster(
    folder: Path, settings: Mapping[str, str], heap: str = "256m", levels: Mapping[str, str] | None = None
) -> list[ApacheKafka]:
    """Return three brokers that are also controllers. They are not started."""
    nodes = [ApacheKafka(folder / str(n), settings=settings, heap=heap, node_id=n, levels=levels) for n in (1, 2, 3)]
    for node in nodes:
        node.nodes = nodes
        node.prepare()
    return nodes


def start_all(nodes: Sequence[ApacheKafka]) -> float:
    """Start the brokers of a cluster at the same time, because they need a majority. Return the seconds."""
    for node in nodes:
        node.launch()
    return max(node.await_ready() for node in nodes)
