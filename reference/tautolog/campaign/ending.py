"""The last phase of a run. All faults end, no new records are sent, and the clients must finish within a limit of virtual time.

Each send has a result, each group has processed and committed everything, a final reader reads all records again, and all replicas
are in sync.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tautolog.campaign import sharing
from tautolog.campaign.applications import FinalReader, MemberApplication
from tautolog.campaign.faults import Nemesis
from tautolog.campaign.participants import Participants
from tautolog.campaign.transactional import COPIED, CopyingApplication
from tautolog.common.text import count
from tautolog.sim.clients.consumer import Consumer


class Ending:
    """The last phase of one run. The methods that it waits for return what is still open, in words for the user."""

    finish_ms = 180_000
    """The maximum virtual time of each wait."""

    def __init__(self, participants: Participants, nemesis: Nemesis, *, committed_only: bool) -> None:
        self.participants = participants
        self.nemesis = nemesis
        self.world = participants.world
        self.shared = participants.shared
        self._gone: set[str] = set()
        """The machines that are dead or cut off, and are not waited for."""
        self._reading: dict[str, Any] = {"auto_offset_reset": "earliest", "committed_only": committed_only}

    def run(self) -> list[str]:
        """End the faults and wait. Return what has not finished."""
        self.nemesis.heal()
        self.shared.quiet = True
        rested = self._wait(self._senders_rest) and self._wait(self._brokers_behind) and self._wait(self._copiers_rest)
        reader = self.world.add_client("final-reader", self.participants.client(Consumer, FinalReader, **self._reading))
        reader.start()
        application: FinalReader = reader.node
        rested = self._wait(lambda: [] if application.done else ["the last read"]) and rested
        rested = self._wait(self._groups_rest) and rested
        waiting = (
            [] if rested else self._senders_rest() + self._brokers_behind() + self._copiers_rest() + self._groups_rest()
        )
        if rested and not self._wait(self._replicas_behind):
            waiting += self._replicas_behind()
        if not application.done:
            waiting.append("the last read")
        if not self.nemesis.plan:
            waiting += self._timed_out()
        return waiting

    def _wait(self, waiting: Callable[[], list[str]]) -> bool:
        """Run until `waiting()` returns an empty list, at most for `finish_ms`. It is called every 100 ms."""
        for _ in range(self.finish_ms // 100):
            if not waiting():
                return True
            self.world.run_for(100)
        return not waiting()

    def _brokers_behind(self) -> list[str]:
        """The brokers without the latest metadata. One that still takes itself for a leader would end the last read too early."""
        known = {
            process.name: -1 if process.node is None else process.node.metadata.end_offset
            for process in self.participants.brokers
        }
        latest = max(known.values())
        return [f"{name}: metadata up to {end} of {latest}" for name, end in known.items() if end < latest]

    def _replicas_behind(self) -> list[str]:
        """The replicas that are not in sync again, and the brokers that still run after a failed sync."""
        waiting = []
        for process in self.participants.brokers:
            if process.node is None or process.disk.lost_a_sync:
                waiting.append(f"{process.name} has not restarted")
                continue
            waiting += [
                f"{process.name}: {topic}-{index} is not in sync"
                for topic, index in process.node.replicas.partitions
                if process.node.node_id not in process.node.image.partition(topic, index).isr
            ]
        return waiting

    def _senders_rest(self) -> list[str]:
        """The producers with sends that have no result, or that may still arrive on an old connection."""
        waiting = []
        brokers = [broker.name for broker in self.participants.brokers if broker.name not in self._gone]
        for process in self.participants.senders:
            connections = [one for name in brokers for one in self.world.network.between(process.host, name)]
            if process.node is not None and process.node.open:
                waiting.append(f"{process.host} has unfinished sends")
            elif any(one.forward.under_way and not one.forward.dead for one in connections):
                waiting.append(f"{process.host} has requests in flight")
        return waiting

    def _copiers_rest(self) -> list[str]:
        """The partitions with records that are not copied yet."""
        copiers = [
            process.node for process in self.participants.members if isinstance(process.node, CopyingApplication)
        ]
        brokers = [process.node for process in self.participants.brokers if process.node is not None]
        waiting = []
        for partition in self.shared.partitions() if copiers else ():
            end = max(
                replica.high_watermark for broker in brokers if (replica := broker.replicas.get(*partition)) is not None
            )
            at = [
                copier.client.positions[partition].next_offset
                for copier in copiers
                if partition in copier.client.positions
            ]
            if partition[0] == COPIED and max(at, default=-1) < end:
                waiting.append(f"{partition[0]}-{partition[1]}: not copied up to {end}")
        return waiting + ["a copying transaction is open" for copier in copiers if copier.copies]

    def _timed_out(self) -> list[str]:
        """Return the clients that got no answer in time. In a run without faults, this is a bug of the broker."""
        clients = [(process.name, process.node.client) for process in self.participants.clients]
        return [
            f"{name}: {count(client.timed_out, 'request')} timed out" for name, client in clients if client.timed_out
        ]

    def _groups_rest(self) -> list[str]:
        """The groups that have not finished. A group has finished if all partitions are read to their ends and committed."""
        waiting: list[str] = []
        if self.participants.share_members:
            brokers = [one.node for one in self.participants.brokers if one.node]
            waiting += sharing.unfinished(brokers, self.shared) or sharing.unaccounted(brokers, self.shared)
        groups: dict[str, list[MemberApplication]] = {}
        for process in self.participants.members:
            if process.node is not None:
                groups.setdefault(process.node.group, []).append(process.node)
        for group, members in groups.items():
            for partition in [partition for partition in self.shared.partitions() if partition[0] in members[0].topics]:
                holders = [member for member in members if partition in member.client.positions]
                name = f"{group} at {partition[0]}-{partition[1]}"
                if len(holders) != 1:
                    waiting.append(f"{name}: held by {len(holders)} members")
                    continue
                at, end = holders[0].client.positions[partition].next_offset, self.shared.ends.get(partition, -1)
                if at < end:  # it may be larger: a send that had timed out can arrive after the final read has begun
                    waiting.append(f"{name}: at {at} of {end}")
                elif at and self.shared.committed.get((group, partition)) != at:
                    waiting.append(f"{name}: at {at}, {self.shared.committed.get((group, partition))} committed")
        return waiting
