"""Experiment `burst`: producers send five times the normal volume for a minute.

How long do the workers need to catch up?

Each worker handles one message at a time, and each message takes 100 ms. So one worker finishes 10 messages per second.
Normally 10 messages arrive per second. The setting `workers` has two values:

* `fixed`: two workers all the time;
* `scaled`: the policy of `tautolog work --scale` checks the lag every five seconds, and runs two to eight workers.

With `load` = `hot partition`, half of all messages have keys of one partition.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tautolog.client.scaling import Load, Policy, round_robin
from tautolog.core.runtime.ports import Chance
from tautolog.experiments.charts import Curves, draw_curves
from tautolog.experiments.cluster import three_brokers
from tautolog.experiments.experiment import HANDLER_MS, Experiment, Row, Settings
from tautolog.sim.clients.consumer import Assigned, Consumer
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.clients.producer import Producer
from tautolog.sim.cluster import Cluster, Topic

TOPIC: Final = "orders"
WORKERS, LOAD, PARTITIONS = "workers", "load", "partitions"
FIXED, SCALED = "fixed", "scaled"
EVEN, HOT = "even", "hot partition"
NORMAL, FACTOR = 10, 5
"""Normal messages per second, and the factor during the burst."""
LEAST, MOST = 2, 8
MOST_PARTITIONS: Final = 64
BEGIN_S, BURST_S, LONGEST_S = 10, 60, 600
LOOK_S: Final = 5
TICK_MS: Final = 500


def partition_of(number: int, settings: Settings) -> int:
    """Return the partition of a message. With a hot partition, half of the messages go there."""
    hot = settings[LOAD] == HOT
    return 0 if hot and number % 2 else number // (1 + hot) % int(settings[PARTITIONS])


class BurstWriter(Producer):
    """A producer that sends `rate` messages per second."""

    def __init__(self, chance: Chance, bootstrap: list[tuple[str, int]], settings: Settings) -> None:
        super().__init__(chance, bootstrap=bootstrap)
        self.rate = NORMAL
        self.sent = [0] * settings[PARTITIONS]
        """Messages for each partition."""
        self._settings = settings
        self._count = 0

    def write(self) -> None:
        """Send the messages that are due, and schedule the next call."""
        for _ in range(self.rate * TICK_MS // 1000):
            self._count += 1
            partition = partition_of(self._count, self._settings)
            self.sent[partition] += 1
            self.send(self.now, TOPIC, b"x", partition=partition)
        self.take()
        self.after(TICK_MS, self.write)


class Handler(Consumer):
    """A worker. It handles one message after another, and commits the finished ones."""

    def __init__(self, chance: Chance, bootstrap: list[tuple[str, int]], name: str) -> None:
        super().__init__(
            chance,
            bootstrap=bootstrap,
            client_id=name,
            group_id="shop",
            assignors=["roundrobin"],
            heartbeat_interval_ms=1000,
            auto_commit=True,
            auto_offset_reset="earliest",
        )
        self.done: dict[int, int] = {}
        """Partition -> the offset after the last finished message."""
        self.joined = 0
        """The number of finished rebalances."""

    def work(self) -> None:
        """Handle the messages that fit into this step, and schedule the next call."""
        for record in self.poll(self.now, TICK_MS // HANDLER_MS):
            self.done[record.partition] = record.offset + 1
        self.joined += sum(type(event) is Assigned for event in self.take_events())
        self.after(TICK_MS, self.work)


class Group:
    """The workers of a run. A new worker starts at once, and a stopped one leaves the group."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.running: list[ClientProcess] = []
        self.started: list[Handler] = []
        self.resize(LEAST)

    def resize(self, count: int) -> None:
        """Start or stop workers."""
        while len(self.running) < count:
            name = f"worker-{len(self.started) + 1}"
            process = self.cluster.start_client(name, Handler, name=name)
            process.act(process.node.subscribe, [TOPIC])
            process.act(lambda _, node=process.node: node.work())
            self.running.append(process)
            self.started.append(process.node)
        while len(self.running) > count:
            process = self.running.pop()
            process.act(process.node.close)

    def done(self, partition: int) -> int:
        """Return the number of finished messages of a partition."""
        return max(worker.done.get(partition, 0) for worker in self.started)

    def all_done(self) -> int:
        """Return the number of finished messages."""
        return sum(map(self.done, {partition for worker in self.started for partition in worker.done}))


def measure(seed: int, settings: Settings) -> Row:
    """Run one combination of the settings until the group has caught up."""
    with three_brokers(seed, {"default.replication.factor": "1"}) as cluster:
        cluster.start([Topic(TOPIC, settings[PARTITIONS], {})])
        group = Group(cluster)
        cluster.world.run_for(5000)
        producer = cluster.start_client("producer", BurstWriter, settings=settings)
        writer: BurstWriter = producer.node
        producer.act(lambda _: writer.write())
        policy = Policy()
        lags: list[int] = []
        before, most_workers, caught_up_s = list(writer.sent), LEAST, None
        joined, paused_ms = group.started[0].joined, 0
        for second in range(1, LONGEST_S + 1):
            writer.rate = NORMAL * (FACTOR if BEGIN_S <= second < BEGIN_S + BURST_S else 1)
            for _ in range(1000 // TICK_MS):
                done = group.all_done()
                cluster.world.run_for(TICK_MS)
                paused_ms += TICK_MS * (group.all_done() == done and second > BEGIN_S)
            waiting = [sent - group.done(partition) for partition, sent in enumerate(writer.sent)]
            lags.append(sum(waiting))
            if settings[WORKERS] == SCALED and second % LOOK_S == 0:
                arrived = [(now - then) / LOOK_S for now, then in zip(writer.sent, before, strict=True)]
                before = list(writer.sent)
                loads = {
                    f"{TOPIC}-{partition}": Load(rate * HANDLER_MS / 1000, lag * HANDLER_MS / 1000)
                    for partition, (rate, lag) in enumerate(zip(arrived, waiting, strict=True))
                }
                group.resize(policy.decide(second, round_robin(loads, len(group.running)), loads, LEAST, MOST))
                most_workers = max(most_workers, len(group.running))
            if second >= BEGIN_S + BURST_S and lags[-1] <= 2 * NORMAL:
                caught_up_s = second - BEGIN_S - BURST_S
                break
        return {
            **settings,
            "catch_up_s": caught_up_s,
            "most_lag": max(lags),
            "most_workers": most_workers,
            "rebalances": group.started[0].joined - joined,
            "paused_s": paused_ms / 1000,
            "lag": tuple(lags[::LOOK_S]),
        }


def refuse(settings: Settings) -> str | None:
    """Return a sentence if the combination is impossible."""
    if settings[PARTITIONS] > MOST_PARTITIONS:
        return f"{PARTITIONS}={settings[PARTITIONS]}: choose at most {MOST_PARTITIONS}"
    return None


def advise(rows: Sequence[Row]) -> list[str]:
    """Explain what limits the group, and how to choose the number of partitions."""
    rate = 1000 // HANDLER_MS
    advice = []
    scaled = [row for row in rows if row[WORKERS] == SCALED and row[LOAD] == EVEN]
    for row in scaled:
        limit = min(row[PARTITIONS], MOST) * rate
        advice.append(
            f"{row[PARTITIONS]} partitions let up to {min(row[PARTITIONS], MOST)} workers help: {limit} messages a second, while "
            f"{NORMAL * FACTOR} arrive. {_result(row)}"
        )
    hot = [row for row in rows if row[WORKERS] == SCALED and row[LOAD] == HOT]
    if hot:
        advice.append(
            f"One hot partition: only one worker can read it, {rate} messages a second. {_result(hot[0])} More workers or "
            "partitions do not help; other keys or a faster handler do."
        )
    advice.append(
        f"Choose at least as many partitions as workers that the burst needs: messages a second in the burst, divided by what one worker "
        f"finishes in a second. Here {NORMAL * FACTOR} / {rate} = {NORMAL * FACTOR // rate}."
    )
    return advice


def _result(row: Row) -> str:
    if row["catch_up_s"] is None:
        return "The group did not catch up in this run."
    return f"The group caught up {row['catch_up_s']} s after the burst."


def draw(rows: Sequence[Row]) -> str:
    """Draw the lag over time: for fixed workers, and for scaled workers with many, few and hot partitions."""
    many = max(row[PARTITIONS] for row in rows)
    shown = [row for row in rows if row[PARTITIONS] == many or (row[WORKERS], row[LOAD]) == (SCALED, EVEN)]
    curves = {}
    for row in shown:
        label = f"{row[WORKERS]} workers, {row[PARTITIONS]} partitions" + (
            ", one of them hot" if row[LOAD] == HOT else ""
        )
        curves[label] = [(number * LOOK_S, lag) for number, lag in enumerate(row["lag"])]
    return draw_curves(Curves("Lag during and after the burst", "seconds", "messages that wait", curves))


EXPERIMENT: Final = Experiment(
    name="burst",
    title="Five times the normal volume for a minute: how long does the group need to catch up?",
    axes={WORKERS: (FIXED, SCALED), LOAD: (EVEN, HOT), PARTITIONS: (8, 4)},
    measure=measure,
    refuse=refuse,
    columns={
        "catch_up_s": "s to catch up",
        "most_lag": "most messages waiting",
        "most_workers": "most workers",
        "rebalances": "rebalances",
        "paused_s": "s paused",
    },
    advise=advise,
    draw=draw,
)
