"""The dependencies between transactions. These edges form the cycles of G0, G1c, G-single and G2.

The nodes are the numbers of the transactions. One transaction comes before another one if

* wr: it sent a record that the other one polled,
* ww: it sent the record right before a record of the other one (only on request),
* rw: it polled up to right before a record of the other one,
* process: the same process did it first, and both succeeded,
* realtime: it had succeeded before the other one began.
"""

from __future__ import annotations

from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.transactions import Transaction
from tautolog_checkers.linearizability.operations import quoted

Edges = list[list[int]]
_NONE: list[int] = []


class Dependencies:
    """The edges of one history. They are built when they are needed.

    Attributes:
        transactions: the nodes.
        mixed: the transactions that both sent and polled, in the order of their dependencies, once it is known.

    """

    __slots__ = ("_history", "_numbers", "_wr", "_ww", "mixed", "transactions")

    def __init__(self, history: KafkaHistory) -> None:
        self._history = history
        self.transactions = history.transactions
        self._numbers = {transaction.index: number for number, transaction in enumerate(self.transactions)}
        self._wr: Edges | None = None
        self._ww: Edges | None = None
        self.mixed: list[int] = []

    @property
    def wr(self) -> Edges:
        """From each sender to the operations that polled its records."""
        if self._wr is None:
            self._wr = self._write_read()
        return self._wr

    @property
    def ww(self) -> Edges:
        """From each sender to the sender of the next record; empty if write order was not requested."""
        if self._ww is None:
            self._ww = self._write_write() if self._history.ww_edges else [_NONE] * len(self.transactions)
        return self._ww

    def _write_read(self) -> Edges:
        edges: Edges = [_NONE] * len(self.transactions)
        numbers = self._numbers
        partitions = self._history.partitions
        for number, reader in enumerate(self.transactions):
            for key, (_, values) in reader.reads.items():
                writers = partitions[key].writers
                last = reader
                for value in values:
                    writer = writers.get(value)
                    if writer is not None and writer is not last and writer is not reader:
                        last = writer
                        source = numbers[writer.index]
                        if edges[source] is _NONE:
                            edges[source] = [number]
                        elif edges[source][-1] != number:
                            edges[source].append(number)
        return edges

    def _write_write(self) -> Edges:
        edges: Edges = [_NONE] * len(self.transactions)
        for log in self._history.partitions.values():
            before: Transaction | None = None
            for place, value in enumerate(log.values):
                sender = log.writers.get(value)
                if sender is not None and before is not None and sender is not before and log.position[value] == place:
                    source = self._numbers[before.index]
                    if edges[source] is _NONE:
                        edges[source] = []
                    edges[source].append(self._numbers[sender.index])
                before = sender
        return edges

    def reason(self, source: int, target: int, kinds: tuple[str, ...]) -> str:
        """Return a sentence that explains why `source` comes before `target`.

        Args:
            source: the first transaction.
            target: the second transaction.
            kinds: the kinds of edges that can explain it, the preferred one first: "wr", "ww", "rw", "time".

        """
        a, b = self.transactions[source], self.transactions[target]
        found = (self._words(kind, a, b) for kind in kinds)
        return next((words for words in found if words), f"{a.index} before {b.index}")

    def _words(self, kind: str, a: Transaction, b: Transaction) -> str:
        if kind == "wr":
            return self._polled(a, b)
        if kind == "ww":
            return self._followed(a, b)
        if kind == "rw":
            return self._missed(a, b)
        if a.ret >= b.call:
            return ""
        if a.process == b.process:
            return f"process {a.process} did {a.index} before {b.index} (process)"
        return f"{a.index} had succeeded before {b.index} began (realtime)"

    def _polled(self, a: Transaction, b: Transaction) -> str:
        for key, (_, values) in b.reads.items():
            writers = self._history.partitions[key].writers
            for value in values:
                if writers.get(value) is a:
                    return f"{b.index} polled {quoted(value)} from {key!r}, which {a.index} sent (wr)"
        return ""

    def _followed(self, a: Transaction, b: Transaction) -> str:
        for key, pairs in b.writes.items() if self._history.ww_edges else ():
            log = self._history.partitions[key]
            for _, value in pairs:
                place = log.position.get(value, 0)
                if place and log.writers[value] is b and log.writers.get(log.values[place - 1]) is a:
                    return f"{a.index} sent {quoted(log.values[place - 1])} to {key!r} right before {b.index}'s {quoted(value)} (ww)"
        return ""

    def _missed(self, a: Transaction, b: Transaction) -> str:
        for key, (_, values) in a.reads.items():
            log = self._history.partitions[key]
            place = log.position.get(values[-1])
            if place is not None and place + 1 < len(log.values) and log.writers.get(log.values[place + 1]) is b:
                return f"{a.index} polled {key!r} up to right before {b.index}'s {quoted(log.values[place + 1])} (rw)"
        return ""
