"""Experiment `cut-off-consumer`: a consumer loses its connection to a broker, and another one must take over.

Two consumers of one group share a topic with one partition. One owns it, and the other one waits. A producer writes two
records per second. Then the owner loses its connection to the `leader` of the partition, to the `coordinator` of the
group, or to `both`. All other connections work.

The setting `remedy` has these values:

* `none`: only Kafka's timeouts;
* `other replica`: the consumers read from a follower in their rack (KIP-392);
* `move leader`: after 60 seconds an operator restarts the leader cleanly, so that another broker leads;
* `watchdog`: a consumer that gets no answer for 60 seconds leaves the group, as workers do.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Any, Final

from tautolog.client.watchdog import Watchdog
from tautolog.core.runtime.ports import Chance
from tautolog.experiments.charts import Bars, draw_bars
from tautolog.experiments.cluster import three_brokers
from tautolog.experiments.experiment import ANY, Experiment, Row, Settings, merged
from tautolog.sim.clients.consumer import Assigned, Consumer
from tautolog.sim.clients.group import Phase
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.clients.producer import Producer
from tautolog.sim.cluster import Cluster, Topic
from tautolog.sim.server_process import ServerProcess

CUT, REMEDY = "unreachable", "remedy"
SESSION, HEARTBEAT = "session.timeout.ms", "heartbeat.interval.ms"
LEADER, COORDINATOR, BOTH = "leader", "coordinator", "both"
NONE, OTHER_REPLICA, MOVE_LEADER, WATCHDOG = "none", "other replica", "move leader", "watchdog"
ACT_AFTER_S: Final = 60
"""The time until the operator and the watchdog act."""
POLL_MS, SEND_MS = 200, 500
SHORTEST_SESSION_MS, LONGEST_SESSION_MS = 6000, 1_800_000


class Writer(Producer):
    """A producer that sends at a steady rate."""

    topic = ""

    def write(self) -> None:
        """Send one record, and schedule the next one."""
        self.send(self.now, self.topic, b"x", partition=0)
        self.after(SEND_MS, self.write)


class Member(Consumer):
    """A consumer that polls all the time and stores when it received records."""

    def __init__(self, chance: Chance, bootstrap: list[tuple[str, int]], name: str, settings: Settings) -> None:
        super().__init__(
            chance,
            bootstrap=bootstrap,
            client_id=name,
            group_id="shop",
            session_timeout_ms=settings[SESSION],
            heartbeat_interval_ms=settings[HEARTBEAT],
            auto_commit=True,
            auto_offset_reset="earliest",
        )
        self.received_ms: list[int] = []
        """When records arrived."""
        self.joined = 0
        """The number of finished rebalances."""
        self.watchdog: Watchdog[Any] | None = None

    def watch(self) -> None:
        """Poll, and schedule the next poll."""
        if self.poll(self.now):
            self.received_ms.append(self.now.monotonic_ms)
        self.joined += sum(type(event) is Assigned for event in self.take_events())
        if self.watchdog is not None:
            answers = {place: position.high_watermark for place, position in self.positions.items()}
            if self.watchdog.silent(self.now.monotonic_ms / 1000, answers):
                self.close(self.now)
        self.after(POLL_MS, self.watch)


def measure(seed: int, settings: Settings) -> Row:
    """Run one combination of the settings."""
    configs = {"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"}
    with three_brokers(seed, configs) as cluster:
        owner, other, leader, coordinator = _prepare(cluster, settings)
        world = cluster.world
        cut_ms, joined = cluster.world.now_ms, other.node.joined
        for broker in {LEADER: [leader], COORDINATOR: [coordinator], BOTH: [leader, coordinator]}[settings[CUT]]:
            world.network.cut(owner.host, broker.host)
        end_ms = cut_ms + 2 * max(settings[SESSION], ACT_AFTER_S * 1000)
        if settings[REMEDY] == MOVE_LEADER:
            world.run_for(ACT_AFTER_S * 1000)
            leader.stop()
            world.run_for(10_000)
            leader.start()
        world.run_for(end_ms - cluster.world.now_ms, lambda: bool(other.node.received_ms))
        world.run_for(5000)
        received = [[time / 1000 for time in member.node.received_ms] for member in (owner, other)]
        return outcome(settings, cut_ms / 1000, cluster.world.now_ms / 1000, *received) | {
            "rebalances": other.node.joined - joined
        }


def outcome(settings: Settings, cut_s: float, now_s: float, owner: Sequence[float], other: Sequence[float]) -> Row:
    """Return which consumer processed the partition, and when. `owner` and `other` are the times of their records."""
    times = sorted(time for time in (*owner, *other) if time > cut_s - 1)
    goes_on = bool(times) and times[-1] > now_s - 2
    return {
        **settings,
        "taken_over_after_s": round(other[0] - cut_s, 1) if other else None,
        "unprocessed_s": round(max(later - earlier for earlier, later in pairwise(times)), 1) if goes_on else None,
    }


def _prepare(cluster: Cluster, settings: Settings) -> tuple[ClientProcess, ClientProcess, ServerProcess, ServerProcess]:
    """Start the group. Return the owner, the other member, the leader and the coordinator, which is another broker."""
    topics = [f"orders-{number}" for number in range(len(cluster.brokers))]
    cluster.start([Topic(name, 1, {}) for name in topics])
    members = [
        cluster.start_client(name, Member, name=name, settings=settings) for name in ("consumer-1", "consumer-2")
    ]
    first = members[0].node.membership
    members[0].act(lambda _: first.find_coordinator())
    cluster.wait(lambda: first.coordinator is not None, "the group has a coordinator")
    coordinator = next(broker for broker in cluster.brokers if broker.host == first.coordinator.host)
    topic = next(name for name in topics if cluster.leader(name, 0) is not coordinator)
    leader = cluster.leader(topic, 0)
    third = next(broker for broker in cluster.brokers if broker not in {leader, coordinator})
    for member in members:
        if settings[REMEDY] == OTHER_REPLICA:
            member.node.fetcher.rack = third.host
        if settings[REMEDY] == WATCHDOG:
            member.node.watchdog = Watchdog(ACT_AFTER_S)
        member.act(member.node.subscribe, [topic])
        member.act(lambda _, node=member.node: node.watch())
    writer = cluster.start_client("producer", Writer)
    writer.node.topic = topic
    writer.act(lambda _: writer.node.write())
    cluster.wait(lambda: all(member.node.membership.phase == Phase.STABLE for member in members), "the group is stable")
    cluster.world.run_for(10_000)
    owner, other = sorted(members, key=lambda member: not member.node.positions)
    other.node.received_ms.clear()
    return owner, other, leader, coordinator


def refuse(settings: Settings) -> str | None:
    """Return a sentence if the combination is impossible."""
    if settings[HEARTBEAT] >= settings[SESSION]:
        return f"{HEARTBEAT}={settings[HEARTBEAT]}: it must be smaller than {SESSION}={settings[SESSION]}"
    if not SHORTEST_SESSION_MS <= settings[SESSION] <= LONGEST_SESSION_MS:
        return f"{SESSION}={settings[SESSION]}: brokers accept {SHORTEST_SESSION_MS} to {LONGEST_SESSION_MS}"
    if settings[REMEDY] != NONE and settings[CUT] != LEADER:
        return f"{REMEDY}={settings[REMEDY]}: it is measured with {CUT}={LEADER} only"
    return None


def advise(rows: Sequence[Row]) -> list[str]:
    """Explain what the timeouts can do, and what else helps."""
    advice = []
    alone = [row for row in rows if row[CUT] == LEADER and row[REMEDY] == NONE]
    if alone and all(row["taken_over_after_s"] is None for row in alone):
        advice.append(
            "Cut off from the leader only: no consumer takes over, with any timeouts. The heartbeats still reach the coordinator."
        )
    for remedy, sentence in {
        OTHER_REPLICA: "Read from another replica (client.rack and replica.selector.class)",
        WATCHDOG: "Let a consumer leave the group when no leader answers, as the worker runtime does",
        MOVE_LEADER: "Move the leader to another broker",
    }.items():
        found = [row["unprocessed_s"] for row in rows if row[REMEDY] == remedy]
        if found and None not in found:
            advice.append(f"{sentence}: at most {max(found)} s without processing.")
    late = [row["taken_over_after_s"] - row[SESSION] / 1000 for row in rows if row[CUT] != LEADER and row["rebalances"]]
    if late:
        advice.append(
            f"Cut off from the coordinator: another consumer takes over at most {max(late):.1f} s after {SESSION}. "
            "A short timeout helps here, but a long pause of a healthy consumer then causes a rebalance, too."
        )
    return advice


def draw(rows: Sequence[Row]) -> str:
    """Draw bars for each case: the time until another consumer takes over, and the longest time without processing."""
    headings = {
        LEADER: "The consumer cannot reach the leader of its partition",
        COORDINATOR: "It cannot reach the coordinator of its group",
        BOTH: "It can reach neither",
    }
    one_heartbeat = len({row[HEARTBEAT] for row in rows}) == 1
    groups: dict[str, list[tuple[str, list[float | None]]]] = {}
    for row in merged(rows, EXPERIMENT.axes):
        heading = "Any of these" if row[CUT] == ANY else headings[row[CUT]]
        parts = [] if row[REMEDY] in {NONE, ANY} else [f"remedy: {row[REMEDY]}"]
        parts += [] if row[SESSION] == ANY else [f"{SESSION}={row[SESSION]}"]
        parts += [] if row[HEARTBEAT] == ANY or one_heartbeat else [f"heartbeat {row[HEARTBEAT]}"]
        values = [row["taken_over_after_s"], row["unprocessed_s"]]
        groups.setdefault(heading, []).append((", ".join(parts) or "any timeouts", values))
    columns = ["seconds until another one takes over", "seconds without processing"]
    return draw_bars(Bars("Who processes the partition of a consumer that is cut off?", columns, groups))


EXPERIMENT: Final = Experiment(
    name="cut-off-consumer",
    title="A consumer is cut off: when does another one take over?",
    axes={
        CUT: (LEADER, COORDINATOR, BOTH),
        REMEDY: (NONE, OTHER_REPLICA, MOVE_LEADER, WATCHDOG),
        SESSION: (6000, 10_000, 45_000),
        HEARTBEAT: (1000, 3000),
    },
    measure=measure,
    refuse=refuse,
    columns={
        "taken_over_after_s": "s until taken over",
        "unprocessed_s": "s without processing",
        "rebalances": "rebalances",
    },
    advise=advise,
    draw=draw,
)
