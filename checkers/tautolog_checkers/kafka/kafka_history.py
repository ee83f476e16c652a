"""A history of sends and polls, prepared for the checks: its operations, its partitions and the rules."""

from __future__ import annotations

from functools import partial
from itertools import product
from operator import attrgetter
from typing import Any

from tautolog_checkers.history.events import OK, Event, History, is_client
from tautolog_checkers.history.first_vocabulary import in_new_vocabulary
from tautolog_checkers.history.problems import Problems
from tautolog_checkers.history.values import freeze
from tautolog_checkers.kafka.logs import Logs, PartitionLog
from tautolog_checkers.kafka.rules import AT_LEAST_ONCE, EXACTLY_ONCE, Rules, named_rules
from tautolog_checkers.kafka.transactions import decode

_OF_GROUPS = frozenset({"assigned", "commit", "committed"})


class KafkaHistory:
    """The input of the checks.

    Args:
        history: the events.
        rules: the rules or their name. By default those that a `rules` event of the history names, else `default`.
        ww_edges: whether cycles include the order of writes within a partition.

    Attributes:
        events: all events.
        operations: how many operations the clients began.
        steps, transactions, worker_events: the operations, see `decode`.
        subscribes: whether a group assigned the partitions.
        logs: the partitions, filled by `build_partitions`.

    """

    __slots__ = (
        "_excused", "_system_events", "events", "logs", "operations", "rules", "steps", "subscribes", "transactions",
        "worker_events", "ww_edges",
    )  # fmt: skip

    def __init__(self, history: History, rules: Rules | str | None = None, *, ww_edges: bool = False) -> None:
        history = in_new_vocabulary(history)
        self.events = history.events
        decoded = decode(history)
        self.operations = decoded.operations
        self.steps = decoded.steps
        self.transactions = decoded.transactions
        self.worker_events = decoded.worker_events
        self.subscribes = decoded.subscribes
        self.ww_edges = ww_edges
        self.logs = Logs([])
        system = {process for process in set(map(attrgetter("process"), self.events)) if not is_client(process)}
        self._system_events = [event for event in self.events if event.process in system] if system else []
        self._excused: set[tuple[str, Any]] = set()
        self.rules = rules if isinstance(rules, Rules) else self._named_rules(rules, history.problems)

    def _named_rules(self, name: str | None, problems: Problems) -> Rules:
        """If the workers name different guarantees, the rules are those of the stronger one, with exceptions."""
        name = name or next((str(event.value) for event in self.system_events("rules")), "default")
        rules_for = partial(named_rules, name, subscribes=self.subscribes, ww_edges=self.ww_edges)
        groups: dict[str, set[Any]] = {}
        for event in self.system_events("guarantee"):
            if event.value in (AT_LEAST_ONCE, EXACTLY_ONCE):
                groups.setdefault(event.value, set()).add(freeze((event.extra or {}).get("group")))
            else:
                problems.refuse(event.line, f"the guarantee {AT_LEAST_ONCE} or {EXACTLY_ONCE}", event.value)
        if len(groups) < 2:
            return rules_for(worker=next(iter(groups), None))
        rules = rules_for(worker=EXACTLY_ONCE)
        classes = rules.forbidden - rules_for(worker=AT_LEAST_ONCE).forbidden
        self._excused = set(product(classes, groups[AT_LEAST_ONCE]))
        return rules

    def excuses(self, name: str, group: Any) -> bool:
        """Whether the guarantee of this group allows a class that the rules forbid for another group."""
        return (name, group) in self._excused

    def has_result(self) -> bool:
        """Whether anything has succeeded. A client without a broker can still subscribe, and poll nothing.

        A worker whose handlers all fail still joins its group. So the events of a group count only in a history that
        is about nothing else.
        """
        succeeded = {event.f for event in self.worker_events if event.type == OK}
        if succeeded - _OF_GROUPS:
            return True
        if any(operation.type == OK and (operation.writes or operation.reads) for operation in self.transactions):
            return True
        has_sends = any(operation.writes for operation in self.transactions)
        has_work = any(event.f == "process" for event in self.worker_events) or self.system_events("guarantee")
        if has_sends or has_work:
            return False
        return bool(succeeded or self.system_events("final-read"))  # that read has found each partition empty

    def system_events(self, f: str) -> list[Event]:
        """The events with this function from brokers, from faults and from the run itself, not from clients."""
        return [event for event in self._system_events if event.f == f]

    def build_partitions(self) -> KafkaHistory:
        """Derive the contents of each partition, and the places of the records of each poll."""
        self.logs = Logs(self.transactions)
        partitions = self.logs.by_key
        for transaction in self.transactions:
            for key, (_, values) in transaction.reads.items():
                log = partitions[key]
                if log.repeated:
                    continue
                first = log.position.get(values[0])
                if first is not None:
                    stop = first + len(values)
                    if log.values[first] == values[0] and (
                        stop == first + 1 or tuple(log.values[first:stop]) == values
                    ):
                        transaction.spans[key] = (first, stop - 1)
        return self

    def claimants(self) -> dict[tuple[Any, int, Any], int]:
        """(Key, offset with several values, value) -> the first operation that reported this value there."""
        found: dict[tuple[Any, int, Any], int] = {}
        contested = {key: log.conflicts for key, log in self.partitions.items() if log.conflicts}
        for transaction in self.transactions if contested else ():
            written = transaction.type == OK or transaction.index in self.logs.effective
            for key, conflicts in contested.items():
                records = list(transaction.writes.get(key, ())) if written else []
                records += zip(*transaction.reads.get(key, ((), ())), strict=True)
                for offset, value in records:
                    if offset in conflicts:
                        found.setdefault((key, offset, value), transaction.index)
        return found

    def read_otherwise(self, key: Any) -> set[Any]:
        """The records of a partition that a client may have got without a successful poll, so that no sentence calls them unread.

        Workers often record only what they process, and a failed transaction may have polled.
        """
        log = self.partitions[key]
        events = (event for event in self.worker_events if event.f in {"process", "dead-letter"})
        offsets = {offset for event in events for where, offset in event.entries if where == key}
        found = {value for offset in log.slots if offset in offsets for value in log.claimed(offset)}
        return found.union(*(one.reads[key][1] for one in self.transactions if one.type != OK and key in one.reads))

    @property
    def partitions(self) -> dict[object, PartitionLog]:
        """Key -> partition."""
        return self.logs.by_key
