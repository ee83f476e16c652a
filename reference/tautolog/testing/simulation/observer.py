"""Records the history of a check in the simulator. It keeps the bytes of all clients, and decodes them only if a test asks, so others pay nothing."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, Final

from tautolog.client.backlog import Place, Standing
from tautolog.client.traffic import Conversation, Traffic
from tautolog.history.consumption import Event, actor_prefix
from tautolog.protocol.messages import api_keys
from tautolog.protocol.records.control import ControlType, read_end_marker
from tautolog.protocol.records.record import batch_records
from tautolog.sim.cluster import Cluster
from tautolog.sim.faults import Fault
from tautolog.sim.network import Connection, Pipe
from tautolog.sim.scheduler import SECOND
from tautolog.testing.application.check import require_function
from tautolog.testing.application.comparison import Id
from tautolog.testing.application.history import Excused, Position
from tautolog.testing.application.ids.reading import Reading, check_of
from tautolog.testing.fixtures.record import Record, as_record
from tautolog.testing.simulation.blocking import pause
from tautolog.testing.simulation.groups import Groups, Lag, NotSettled
from tautolog.testing.simulation.runtime.application import Application

SETTLE_S: Final = 15.0
LATE_JOIN_S: Final = 60.0
"""How long a program may still need to join its group after the faults, because its first request must time out."""
POLL_S: Final = 1.0
JOINING: Final = frozenset({api_keys.JOIN_GROUP, api_keys.SYNC_GROUP})
JOIN_MARGIN_S: Final = 5.0
"""A client waits for the response to these requests for its rebalance timeout and this time."""


class Observer:
    """Watches the clients of a simulated cluster from now on. `faults` is the growing list of those that have struck."""

    def __init__(self, cluster: Cluster, faults: Sequence[Fault]) -> None:
        world = self._world = cluster.world
        self._cluster = cluster
        self._brokers = {process.host for process in cluster.brokers}
        self._faults = faults
        self._known_faults = 0
        self._unread: list[tuple[float, Callable[[], object]]] = []
        self._seconds = 0.0
        self._traffic = Traffic(lambda: self._seconds)
        self._groups = Groups(self._traffic)
        self._conversations: dict[Connection, Conversation] = {}
        self._joins: dict[Connection, tuple[float, float]] = {}
        """The rebalance timeout of each connection that has joined a group, and the end of its last wait, in seconds."""
        world.network.observers.append(self._sent)
        on_end = world.on_end

        def ended(process: str) -> None:
            if process not in self._brokers:
                self._keep(partial(self._traffic.note, self._actor(process), "ended", "ends"))
            on_end(process)

        world.on_end = ended

    def _actor(self, host: str) -> str:
        process = self._world.processes.get(host)
        return host if process is None or host in self._world.observers else f"{actor_prefix(host)}{process.runs}"

    def _keep(self, read: Callable[[], object]) -> None:
        self._note_faults()
        self._unread.append((self._world.now_ns / SECOND, read))

    def _note_faults(self) -> None:
        for fault in self._faults[self._known_faults :]:
            words = f"fault: {fault.kind}, for {fault.for_ms / 1000:g} s"
            for host in fault.target:
                actor = host if host in self._brokers else self._actor(host)
                self._unread.append((fault.at_ms / 1000, partial(self._traffic.note, actor, "outage", words)))
        self._known_faults = len(self._faults)

    def _sent(self, pipe: Pipe, data: bytes) -> None:
        client, server = pipe.link.source, pipe.link.target
        if not pipe.to_listener:
            client, server = server, client
        if server in self._brokers and client not in self._brokers:
            if pipe.connection not in self._conversations:
                self._conversations[pipe.connection] = Conversation(self._traffic, self._actor(client))
            answered = self._conversations[pipe.connection].answered
            if pipe.to_listener:
                self._keep(partial(self._asked, pipe.connection, self._actor(client), data))
            else:
                self._keep(partial(answered, data))

    def _asked(self, connection: Connection, actor: str, data: bytes) -> None:
        for exchange in self._conversations[connection].sent(data):
            self._groups.note(actor, exchange)
            if exchange.key in JOINING:
                timeout_s = self._joins.get(connection, (0.0, 0.0))[0]
                if exchange.key == api_keys.JOIN_GROUP:
                    timeout_s = max(exchange.request.rebalance_timeout_ms, exchange.request.session_timeout_ms) / 1000
                self._joins[connection] = timeout_s, self._seconds + timeout_s + JOIN_MARGIN_S

    def _awaits_lost_join(self) -> bool:
        """Whether a client still waits for a join that has vanished with the power of its broker.

        It sends nothing meanwhile, so TCP does not tell it, and it waits for `max.poll.interval.ms`. Real clients do the same.
        """
        return any(
            connection.knows == [True, False]
            and self._world.now_ns / SECOND < end_s
            and any(exchange.key in JOINING for exchange in self._conversations[connection].waiting)
            for connection, (_, end_s) in self._joins.items()
        )

    def _events(self, position: int) -> tuple[int, list[Event]]:
        self._note_faults()
        for self._seconds, read in self._unread:  # noqa: B020  # it is the clock of the traffic
            read()
        self._unread.clear()
        return self._traffic.since(position)

    def _backlog(self, topic: str) -> list[Standing]:
        """The consumers of the test itself belong to the application only if no host has any."""
        backlog = self._traffic.backlog
        has_hosts = bool(backlog.places([topic], lambda actor: actor not in self._world.observers))

        def is_own(actor: str) -> bool:
            return not has_hosts or actor not in self._world.observers

        ends = {place: self._end(place) for place in backlog.places([topic], is_own)}
        return backlog.standings(ends, self._traffic.committed, is_own)

    def _end(self, place: Place) -> int:
        """No consumer can reach the end of a partition without a leader."""
        process = self._cluster.serving(*place)
        return sys.maxsize if process is None else int(process.node.replicas.get(*place).log.end_offset)

    async def settled(self, timeout_s: float) -> None:
        """Look once in each simulated second, until all groups have caught up and then rested for `SETTLE_S`.

        The rest is for a service that commits before it works.
        """
        __tracebackhide__ = True
        known: list[Lag] = []
        began = moved_at = self._now_s
        while True:
            self._events(sys.maxsize)  # only their effect on the backlog counts
            lags = self._groups.lags(self._end, self._world.observers)
            if lags != known or self._awaits_lost_join():
                known = lags
                moved_at = self._now_s
            has_caught_up = bool(lags) and all(lag.is_done for lag in lags)
            may_join = self._now_s - began < LATE_JOIN_S and self._has_host_without_reads()
            if has_caught_up and self._now_s - moved_at >= SETTLE_S and not may_join:
                return
            if not has_caught_up and self._now_s - moved_at > timeout_s:
                raise NotSettled(lags, timeout_s)
            await pause(POLL_S)

    def _has_host_without_reads(self) -> bool:
        programs = [process for process in self._world.processes.values() if isinstance(process, Application)]
        hosts = [program.name for program in programs if program.is_alive and program.name not in self._world.observers]
        return not all(self._groups.has_read(self._actor(host)) for host in hosts)

    async def assert_processed(
        self, topic: str, results: Callable[[], Any], how: Id, allow: str | Iterable[str], timeout_s: float
    ) -> None:
        """Look once in each simulated second, until there is a verdict."""
        __tracebackhide__ = True
        check = check_of(topic, allow, timeout_s, SETTLE_S)
        reading, results = Reading(check, how), require_function(results)
        position, led_at = 0, self._now_s
        while True:
            position, events = self._events(position)
            for event in events:
                check.add(event)
            check.add(Position(self._now_s, self._backlog(topic)))
            if self._awaits_lost_join():
                check.add(Excused(self._now_s, "a client waits for a join that has vanished"))
            try:
                found = results()
                found = await found if inspect.isawaitable(found) else found
            except Exception as error:  # noqa: BLE001  # it is raised, now or after the timeout
                reading.failed(self._now_s, error)
            else:
                records = self.records(topic)
                if records is not None:
                    led_at = self._now_s
                    reading.topic_has(led_at, records)
                    reading.results_are(led_at, found)
                    reading.count_copies(led_at, lambda name: self.records(name) or ())
                    if failure := check.failure():
                        raise failure
                    if check.is_done:
                        return
                elif self._now_s - led_at > timeout_s:
                    raise RuntimeError(f"a partition of {topic} has had no leader for {timeout_s:g} s")
            await pause(POLL_S)

    @property
    def _now_s(self) -> float:
        return self._world.now_ns / SECOND

    def records(self, topic: str) -> list[Record] | None:
        """Return the records that a consumer with `read_committed` gets, or None while a partition has no leader."""
        running = [process.node for process in self._cluster.brokers if process.is_alive and process.node is not None]
        counts = [len(found.partitions) for node in running if (found := node.image.topics.get(topic))]
        records: list[Record] = []
        for partition in range(max(counts, default=0)):
            process = self._cluster.serving(topic, partition)
            if process is None:
                return None
            with process.disk.without_faults():
                log = process.node.replicas.get(topic, partition).log
                records += sorted(_committed(topic, partition, log), key=lambda record: record.offset)
        return records if running else None


def _committed(topic: str, partition: int, log: Any) -> Iterator[Record]:
    transactions: dict[int, list[Record]] = {}
    for batch, chunk in log.reader.batches(0):
        stored = list(batch_records(chunk, batch))
        if batch.is_control:
            marker, written = read_end_marker(stored[0]), transactions.pop(batch.producer_id, [])
            if marker is not None and marker.type is ControlType.COMMIT:
                yield from written
            continue
        records = [
            as_record(
                topic, partition, batch.leader_epoch, one.offset, one.timestamp, int(batch.log_append_time), *one[2:]
            )
            for one in stored
        ]
        if batch.is_transactional:
            transactions.setdefault(batch.producer_id, []).extend(records)
        else:
            yield from records
