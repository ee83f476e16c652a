"""A cluster in a world of its own, under the checks of `swarm`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any

from support.drills.expecting import fail
from tautolog.invariants import Check
from tautolog.invariants.observer import Observer
from tautolog.invariants.requests.connections import Connections
from tautolog.invariants.requests.permissions import Permissions
from tautolog.invariants.steps import RULES
from tautolog.net.server.node import Fsync
from tautolog.protocol.messages._base import Message
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.link import Destination
from tautolog.sim.clients.scripts import Ask, Script, ScriptClient
from tautolog.sim.cluster import PORT, Cluster
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.process import NodeFailed
from tautolog.sim.scheduler import MILLISECOND
from tautolog.sim.server_process import ServerProcess
from tautolog.sim.world import World

_LOOK_MS = 100
_RULES = [rule for rule in RULES if rule is not Permissions]
"""That rule expects a broker that refuses what no ACL allows."""
_SETTINGS = {
    "controller.quorum.election.timeout.ms": "200",
    "offsets.topic.num.partitions": "1",
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.num.partitions": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
}


class ServedCluster(Cluster):
    """Without `checked`, only the drill looks at the brokers."""

    def __init__(
        self,
        seed: int,
        brokers: int,
        settings: Mapping[str, object],
        fsync: Fsync = Fsync.ALWAYS,
        *,
        checked: bool = True,
    ) -> None:
        texts = _SETTINGS | {name: str(value) for name, value in settings.items()}
        super().__init__(World(Seeded(seed)), brokers, texts, fsync)
        self._checks: list[Check] = [Observer(fsync, _RULES), Connections(self.brokers)] if checked else []
        self._asked = 0
        self.world.node_observers.append(self._watch)

    def _watch(self, process: ServerProcess, broker: Any) -> None:
        for check in self._checks:
            check.watch(broker, process.disk)

    def _look(self, _: object = None) -> None:
        for check in self._checks:
            check.look([(one.node, one.disk) for one in self.brokers if one.node is not None])
        self.world.scheduler.after(_LOOK_MS * MILLISECOND, self._look)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Start the brokers, and end all processes after the block. Raises the error that stops a broker."""
        try:
            with self.world:
                self.start()
                self.wait(self.is_ready, "all brokers serve")
                if self._checks:
                    self._look()
                yield
        except NodeFailed as failure:
            raise failure.__cause__ or failure from None

    def expect_within(self, duration_ms: int, condition: Callable[[], object], otherwise: str) -> None:
        """Run until a condition is true, or report what is wrong `otherwise`."""
        end_ms = self.world.now_ms + duration_ms
        while not condition():
            if self.world.now_ms >= end_ms:
                fail(f"after {duration_ms} ms, {otherwise}", Guarantee.PROGRESS)
            self.world.run_for(max(duration_ms // 200, 5))

    def ask(self, body: Message, version: int, node_id: int = 1, timeout_ms: int = 5000) -> Any:
        """Send a request on a new connection. Return its answer or a `Failure`."""
        answers: list[Any] = []

        def script() -> Script[None]:
            answers.append((yield Ask(Destination(self.brokers[node_id - 1].host, PORT), body, version)))

        self._asked += 1
        make = partial(ScriptClient, self.world.choices.stream("operator"), script(), request_timeout_ms=timeout_ms)
        client = self.world.add_client(f"operator-{self._asked}", lambda _: make(client_id="operator"), host="operator")
        client.start()
        self.world.run_for(10 * timeout_ms, lambda: bool(answers))
        client.kill()
        return answers[0]
