"""NATS JetStream: a stream in files."""

from __future__ import annotations

import json
from typing import Any

from tautolog.experiments.systems.client import PAGE, Client
from tautolog.experiments.systems.system import System


class NatsClient(Client):
    """The protocol of NATS. Answers and messages come to the subject `to-` and the name of the queue."""

    def _publish(self, subject: str, body: bytes) -> bytes:
        return b"PUB %s to-%s %d\r\n%s\r\n" % (subject.encode(), self.queue.encode(), len(body), body)

    def _ask(self, call: str, **body: object) -> Any:
        self._socket.sendall(self._publish(f"$JS.API.{call}", json.dumps(body).encode() if body else b""))
        while (head := self._input.readline().split()) == [b"PING"]:
            self._socket.sendall(b"PONG\r\n")
        answer = self._exactly(int(head[-1]) + 2) if head[:1] == [b"MSG"] else b""
        if not answer or b'"error"' in answer:
            raise OSError(f"NATS: {(answer or b' '.join(head)).decode()}")
        return json.loads(answer)

    def _create(self) -> None:
        self._input.readline()
        connect = f'CONNECT {{"verbose":false,"pedantic":false}}\r\nSUB to-{self.queue} 1\r\n'
        self._socket.sendall(connect.encode())
        self._ask(f"STREAM.CREATE.{self.queue}", name=self.queue, subjects=[self.queue], storage="file")

    def _encode(self) -> bytes:
        return self._publish(self.queue, self.value) * self.together

    def _confirmed(self, data: bytes) -> tuple[int, bytes]:
        """An answer ends with a JSON object."""
        if b'"error"' in data:
            raise OSError(f"NATS: {data.decode()}")
        return data.count(b"}\r\n"), data.rpartition(b"}\r\n")[2]

    def read(self, count: int) -> None:
        """Pull the messages as a new consumer."""
        config = {"durable_name": "reader", "ack_policy": "none"}
        self._ask(f"CONSUMER.DURABLE.CREATE.{self.queue}.reader", stream_name=self.queue, config=config)
        for first in range(0, count, PAGE):
            page = min(PAGE, count - first)
            pull = f"$JS.API.CONSUMER.MSG.NEXT.{self.queue}.reader"
            self._socket.sendall(self._publish(pull, b'{"batch":%d}' % page))
            self._await_messages(page)
        self._ask(f"CONSUMER.DELETE.{self.queue}.reader")

    def _stored(self, expected: int) -> int:  # noqa: ARG002  # NATS knows the length
        return int(self._ask(f"STREAM.INFO.{self.queue}")["state"]["messages"])

    def delete(self) -> None:
        self._ask(f"STREAM.DELETE.{self.queue}")


class Nats(System):
    """The server."""

    name = "NATS JetStream"
    program = "nats-server"
    install = "apt-get install nats-server"

    def connect(self, queue: str, size: int = 100, together: int = 1) -> NatsClient:
        """A client with a new stream."""
        return NatsClient(self.port, queue, size, together)

    def _command(self) -> list[str]:
        config = self.folder / "nats.conf"
        config.write_text('ping_interval: "24h"\n', encoding="utf-8")  # the client answers no ping under load
        listen = ["-a", "127.0.0.1", "-p", str(self.port)]
        return [self.find() or "", "-c", str(config), *listen, "-js", "-sd", str(self.folder)]
