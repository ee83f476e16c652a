"""What the rules must know about the past of a process, because the state of its broker does not show it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any

from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.partition.storage.folders import DELETED
from tautolog.invariants.observer import Node, Replica
from tautolog.invariants.progress.disturbances import Disturbances
from tautolog.sim import probes


class Facts:
    """The facts about one process."""

    def __init__(self, node: Node, disturbances: Disturbances) -> None:
        self.node = node
        self.disturbances = disturbances
        self.heartbeats: Counter[int] = Counter()
        """How many heartbeats it has got as the controller, by the id of their broker."""
        self.cleaner_visits = 0
        """How often its cleaner has visited any log."""
        self.deleted_folders: list[str] = []
        """The folders of its deleted replicas whose files may still exist."""
        self.join_timeouts_ms: dict[str, int] = {}
        """By classic group, the timeout with which its last rebalance began. The member that had it may be gone."""
        self._max_configs: dict[str, int] = {}
        probes.BROKERS_HEARTBEAT.around(node.broker.brokers, self._count_heartbeat)
        probes.REBALANCES_PREPARE.before(node.broker.groups.rebalances, self._note_rebalance)

    def max_config(self, name: str) -> int:
        """The highest value that a rule has seen of a config, because a timer keeps the value with which it was set."""
        value = max(self._max_configs.get(name, 0), self.node.broker.config.get_int(name))
        self._max_configs[name] = value
        return value

    def opened(self, replica: Replica) -> None:
        """A replica has a log. If it has returned, its folder may stay."""
        probes.LOG_CLEANING.around(replica.log.compaction, self._count_cleaner_visit)
        if replica.log.folder in self.deleted_folders:
            self.deleted_folders.remove(replica.log.folder)

    def closed(self, replica: Replica) -> None:
        """A replica was deleted or has moved, so its files must go."""
        self.deleted_folders.append(replica.log.folder)

    def forget_removed_folders(self) -> None:
        """Keep only the `deleted_folders` that still have files, under their own name or as a renamed folder."""
        disk = self.node.disk
        with disk.without_faults():
            # An empty folder does not count, because a power cut can leave one.
            on_disk = [name for name in disk.list("") if name.endswith("/") and disk.list(name[:-1])]
        self.deleted_folders = [
            folder
            for folder in self.deleted_folders
            if any(name.startswith((f"{folder}/", folder + DELETED)) for name in on_disk)
        ]

    def _note_rebalance(self, group: ClassicGroup, *_: Any) -> None:
        self.join_timeouts_ms[group.group_id] = group.rebalance_timeout_ms()

    def _count_heartbeat(self, heartbeat: Callable[..., Any], body: Any, *rest: Any) -> Any:
        self.heartbeats[body.broker_id] += 1
        return heartbeat(body, *rest)

    def _count_cleaner_visit(self, cleaning: Callable[..., Any], *arguments: Any) -> Any:
        self.cleaner_visits += 1
        return cleaning(*arguments)
