"""The drill of the topics that a worker of routes creates when it starts.

* A target, a dead-letter topic and a due topic have the partitions of their sources, and take their largest records.
* The topics for delays never delete a record, whatever a policy refuses. A worker refuses existing ones that would.
* No two groups share such a topic, and a group finds its own again at the next start.
"""

from __future__ import annotations

from contextlib import closing
from functools import partial
from typing import Final

from support.drills.workers.alone import PartDrill
from support.drills.workers.hosts import SOURCE
from support.drills.workers.model_cluster import DEFAULTS, SIZE
from tautolog.sim.guarantees import Guarantee
from tautolog.worker import running
from tautolog.worker.connections.admin import Admin
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.delay import topics
from tautolog.worker.errors import UsageError
from tautolog.worker.message import is_topic_name
from tautolog.worker.routes.copying import worker_for
from tautolog.worker.routes.file import parse
from tautolog.worker.worker import options_of

_KEEPING: Final = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
_ROUTES: Final = [
    {"from": source, "to": target, "everything": True}
    for source, target in ((SOURCE, "middle"), ("refunds", "middle"), ("middle", "last"))
]


class CreationDrill(PartDrill):
    """One drill. A variant is two groups whose names Kafka could confuse."""

    guarantee = Guarantee.DELAYS
    variants = (("a.b", "a_b"), ("a b", "a/b"), ("g" * 238, "g" * 237))

    async def main(self) -> None:
        """See `PartDrill.main`."""
        stream, cluster = self.stream, self.cluster
        shapes = {name: (stream.between(1, 5), stream.pick([1000, 2 << 20, 3 << 20])) for name in (SOURCE, "refunds")}
        for name, (partitions, size) in shapes.items():
            cluster.create(name, partitions, {SIZE: str(size)})
        cluster.forbidden_configs = stream.some(["segment.bytes", "message.timestamp.type"], 300_000)
        first, second = [await self._start(group) for group in self.variant]
        counts, sizes = zip(*shapes.values(), strict=True)
        for name in ("middle", "last"):
            self.expect(
                f"the shape of the target {name}", self._shape(name), (max(counts), max(*sizes, int(DEFAULTS[SIZE])))
            )
        self.expect("the partitions of a dead-letter topic", self._shape(f"{SOURCE}.dead")[0], counts[0])
        names = {name for one in first + second for name in one[1:] if is_topic_name(name)}
        self.expect("the number of valid names for the delays of two groups", len(names), 4 * len(_ROUTES))
        for source, wait, due in first + second:
            partitions, size = self._shape(source)
            for name, count in ((wait, 27), (due, partitions)):
                self.expect(f"the shape of {name}", self._shape(name), (count, size + 8192))
                self.expect(
                    f"the retention of {name}", {one: cluster.topics[name].configs[one] for one in _KEEPING}, _KEEPING
                )
        for name in stream.some(first[0][1:], 700_000):
            del cluster.topics[name]
        self.expect("the names at the next start", await self._start(self.variant[1]), second)
        await self._refuse(second[0])

    async def _start(self, group: str) -> list[topics.Names]:
        options = options_of(worker_for(parse({"group": group, "route": _ROUTES}), **self.settings))
        return await running.connect(partial(running.prepare_topics, options), "the topics are not created") or []

    def _shape(self, name: str) -> tuple[int, int]:
        return len(self.cluster.topics[name].logs), int(self.cluster.topics[name].configs[SIZE])

    async def _refuse(self, names: topics.Names) -> None:
        address = self.kafka.bootstrap, self.client_settings()
        for wrong in ({"cleanup.policy": "compact,delete"}, {"retention.ms": "9"}, {"retention.bytes": "9"}, {}):
            self.cluster.create(names.wait, 27 if wrong else 26, _KEEPING)
            self.cluster.create(names.due, 1, _KEEPING)
            self.cluster.topics[self.stream.pick(names[1:])].configs |= wrong
            with (
                closing(KnownCluster(*address, names)) as known,
                closing(Admin(*address)) as admin,
                self.raising(f"a topic for delays with {wrong or 'too few partitions'}", UsageError),
            ):
                await topics.prepare(names, known, admin)
