"""Experiment `broker-crash`: which records are lost when a leader fails under load, and how long clients cannot write.

A producer writes to one partition while one of two failures happens:

* `leader`: the machine of the leader loses power, and starts again after 40 seconds;
* `leader last`: the processes of the followers are killed, and the leader's 10 seconds later. The followers start again
  at once, the leader after 30 seconds.

A record is lost if the producer regards it as written, but the partition does not contain it at the end. With `acks=0`,
a producer regards every record as written. The network delay between brokers is 5 ms, as between regions or in a busy
network.

Apache Kafka would lose the same records. It would be unavailable for longer in `leader last`, because it does not trust
a follower that was killed, and so waits for the last leader even with `min.insync.replicas=2`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tautolog.core.runtime.ports import Chance
from tautolog.experiments.charts import Bars, draw_bars
from tautolog.experiments.cluster import three_brokers
from tautolog.experiments.experiment import ANY, Experiment, Row, Settings, merged, spelled
from tautolog.protocol.records.record import records
from tautolog.sim.clients.batches import Batch, Lane
from tautolog.sim.clients.producer import Producer
from tautolog.sim.cluster import Cluster, Topic

TOPIC: Final = "orders"
FAILURE, ACKS, REPLICAS = "failure", "acks", "replication.factor"
MIN_INSYNC, UNCLEAN = "min.insync.replicas", "unclean.leader.election.enable"
LEADER, LEADER_LAST = "leader", "leader last"
KILLED: Final = "leader killed"
"""The failure with real processes: kill -9, and a restart after five seconds."""
PAUSE_MS, SHORT_PAUSE_MS = 100, 1
"""The time between two records. The short one is used right before the failure."""
MOST_WAITING: Final = 5
"""The maximum number of records without an answer."""
REQUEST_TIMEOUT_MS: Final = 10_000


class Load(Producer):
    """A producer that sends numbered records and stores their results."""

    def __init__(self, chance: Chance, bootstrap: list[tuple[str, int]], acks: str) -> None:
        super().__init__(
            chance,
            bootstrap=bootstrap,
            acks={"all": -1}.get(acks) or int(acks),
            idempotent=acks == "all",
            linger_ms=0,
            request_timeout_ms=REQUEST_TIMEOUT_MS,
        )
        self.pause_ms = PAUSE_MS
        self.sending = True
        self.written: list[int] = []
        """The records that the producer regards as written."""
        self.errors = 0
        """How often a request failed. The producer then tries again."""
        self.longest_gap_ms = 0
        """The longest time in which no record was written."""
        self._sent = 0
        self._last_ms = 0

    def _begin(self) -> None:
        self._last_ms = self.now.monotonic_ms
        self._send_next()

    def _send_next(self) -> None:
        if self.sending:
            if self._sent - len(self.written) < MOST_WAITING:
                self._sent += 1
                self.send(self.now, TOPIC, b"%d" % self._sent, partition=0)
            self.after(self.pause_ms, self._send_next)

    def _again(self, lane: Lane, batch: Batch, error: int, reason: str) -> None:
        self.errors += 1
        super()._again(lane, batch, error, reason)

    def _advance(self) -> None:
        super()._advance()
        for delivery in self.take():
            if delivery.outcome == "ok" or self.acks == 0:
                self.written.append(delivery.ticket)
                self.note_gap()

    def note_gap(self) -> None:
        """Record the end of an outage."""
        now_ms = self.now.monotonic_ms
        self.longest_gap_ms = max(self.longest_gap_ms, now_ms - self._last_ms)
        self._last_ms = now_ms


def measure(seed: int, settings: Settings) -> Row:
    """Run one combination of the settings."""
    with three_brokers(seed, {"default.replication.factor": str(settings[REPLICAS])}) as cluster:
        configs = {name: spelled(settings[name]) for name in (MIN_INSYNC, UNCLEAN)}
        cluster.start([Topic(TOPIC, 1, configs)])
        producer = cluster.start_client("producer", Load, acks=settings[ACKS])
        load: Load = producer.node
        cluster.world.run_for(1000)
        _fail(cluster, load, settings[FAILURE])
        cluster.world.run_for(15_000)
        load.sending = False
        load.note_gap()
        cluster.wait(load.idle, "the producer has finished")
        log = cluster.leader(TOPIC, 0).node.replicas.get(TOPIC, 0).log
        held = {
            int(record.value or b"")
            for record in records(log.reader.read(0, 1 << 30, log.end_offset, at_least_one=True))
        }
        return {
            **settings,
            "lost": sum(number not in held for number in load.written),
            "unavailable_s": round(load.longest_gap_ms / 1000, 1),
            "errors": load.errors,
        }


def _fail(cluster: Cluster, load: Load, failure: str) -> None:
    """Crash the leader, and start it again."""
    world = cluster.world
    leader = cluster.leader(TOPIC, 0)
    followers = [broker for broker in cluster.brokers if broker is not leader]
    if failure == LEADER_LAST:
        for follower in followers:
            follower.kill()
        world.run_for(10_000)
    load.pause_ms = SHORT_PAUSE_MS
    world.run_for(world.choices.stream("crash").between(100, 200))
    load.pause_ms = PAUSE_MS
    if failure == LEADER:
        leader.machine.power_off()
        world.run_for(40_000)
        leader.machine.power_on()
    else:
        leader.kill()
        for follower in followers:
            follower.start()
        world.run_for(30_000)
        leader.start()


def advise(rows: Sequence[Row]) -> list[str]:
    """Recommend the settings that lose the fewest records, and of these the ones with the shortest outage."""
    names = (ACKS, REPLICAS, MIN_INSYNC, UNCLEAN)
    groups: dict[tuple[object, ...], list[Row]] = {}
    for row in rows:
        groups.setdefault(tuple(row[name] for name in names), []).append(row)

    def cost(group: list[Row]) -> tuple[int, float]:
        return sum(row["lost"] for row in group), max(row["unavailable_s"] for row in group)

    best = min(groups.values(), key=cost)
    lost, unavailable_s = cost(best)
    chosen = ", ".join(f"{name}={spelled(best[0][name])}" for name in names)
    advice = [f"Use {chosen}: {lost} records lost, at most {unavailable_s} s unavailable."]
    reasons = {
        "With acks=0, the producer does not notice that the leader is gone": [r for r in rows if r[ACKS] == "0"],
        "With acks=1, the leader can crash before a follower has the last records": [
            r for r in rows if r[ACKS] == "1" and r[FAILURE] == LEADER and r[REPLICAS] > 1
        ],
        "With one replica, records that are not on the disk yet are lost with the power": [
            r for r in rows if r[REPLICAS] == 1 and r[ACKS] != "0"
        ],
        "An unclean election makes a replica the leader that does not have all records": [
            r for r in rows if r[UNCLEAN] and r[ACKS] == "all" and r[REPLICAS] > 1
        ],
    }
    for reason, found in reasons.items():
        most = max((row["lost"] for row in found), default=0)
        if most:
            advice.append(f"{reason}: {most} records lost.")
    return advice


def draw(rows: Sequence[Row]) -> str:
    """Draw two bars for each combination: the lost records, and the length of the outage."""
    headings = {
        LEADER: "The leader's machine loses power",
        LEADER_LAST: "The followers are killed first, the leader last",
        KILLED: "The leader's process is killed",
    }
    groups: dict[str, list[tuple[str, list[float]]]] = {}
    for row in merged(rows, EXPERIMENT.axes):
        label = f"acks={row[ACKS]}, replicas {row[REPLICAS]}"
        if row[MIN_INSYNC] != ANY:
            label += f", min ISR {row[MIN_INSYNC]}"
        if row[UNCLEAN] != ANY:
            label += f", unclean {'on' if row[UNCLEAN] else 'off'}"
        heading = headings.get(row[FAILURE], "Either failure")
        groups.setdefault(heading, []).append((label, [row["lost"], row["unavailable_s"]]))
    return draw_bars(
        Bars(
            "Lost records, and unavailable time, after the leader crashed",
            ["records lost", "seconds unavailable"],
            groups,
        )
    )


EXPERIMENT: Final = Experiment(
    name="broker-crash",
    title="A broker crashes under load: what is lost, and for how long is the partition unavailable?",
    axes={
        FAILURE: (LEADER, LEADER_LAST),
        REPLICAS: (3, 1),
        ACKS: ("all", "1", "0"),
        MIN_INSYNC: (2, 1),
        UNCLEAN: (False, True),
    },
    measure=measure,
    refuse=lambda settings: (
        f"{REPLICAS}={settings[REPLICAS]}: the cluster has 3 brokers" if settings[REPLICAS] > 3 else None
    ),
    columns={"lost": "records lost", "unavailable_s": "s unavailable", "errors": "errors"},
    advise=advise,
    draw=draw,
)
