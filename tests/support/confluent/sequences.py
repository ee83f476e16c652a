"""Sequences of steps that run both with the imitation of confluent-kafka and with librdkafka, and their strategies.

A sequence is a text: `consumer sticky manual: subscribe, poll, rival joins, commit`. Before the colon are its kind and its options.

The imitation runs first. After each step, simulated time passes until its background work has ended. It notes each *fact* that the
real run needs, such as how many rebalances have begun, or that a `poll` has waited for its whole timeout. The real run then waits for the
same facts, and not for a time. A step is left out where librdkafka itself has no single result, because its threads race.
"""

from __future__ import annotations

import os
import signal
import threading
import time
import warnings
from functools import cached_property
from pathlib import Path

import confluent_kafka
import confluent_kafka.admin
from confluent_kafka import OFFSET_BEGINNING, OFFSET_END, OFFSET_INVALID, KafkaError, TopicPartition
from hypothesis import strategies as st

from support.confluent.observer import PATIENCE_S, shown


def parsed(sequence):
    """The kind, the options and the steps."""
    head, _, steps = sequence.partition(":")
    kind, *options = head.split()
    return kind, options, [step.strip() for step in steps.split(",") if step.strip()]


def written(kind, options, steps):
    return f"{' '.join([kind, *filter(None, options)])}: {', '.join(steps)}"


class Stopped(BaseException):
    """What the handler of a signal raises."""


class Player:
    """Runs one sequence. `side` is `Simulated` or `Real` of `comparison`. `name` is the topic, the group and the transactional id."""

    def __init__(self, side, name, bootstrap, options):
        self.side, self.name, self.options = side, name, options
        self.common = {"bootstrap.servers": bootstrap, "log_level": 0}
        self._written = 0

    def play(self, steps):
        self.begin()
        for step in steps:
            self.side.see(f"> {step}")
            method, *arguments = step.split()
            if getattr(self, method)(*arguments) is not False:
                self.settle()
        self.side.see("> the end")
        self.end()

    def shown(self, value):
        if isinstance(value, TopicPartition):
            more = [f"epoch {value.leader_epoch}"] * (value.leader_epoch is not None)
            more += [repr(value.metadata)] * (value.metadata is not None)
            return " ".join([f"{value.topic}/{shown(value)}", *more])
        if isinstance(value, (list, tuple)):
            return f"[{', '.join(map(self.shown, value))}]"
        return "Stopped" if isinstance(value, Stopped) else shown(value)

    def see(self, label, *values):
        self.side.see(" ".join([f"{label}:", *map(self.shown, values)]).replace(self.name, "T"))

    def outcome(self, function, *arguments, **options):
        try:
            return [function(*arguments, **options)]
        except (Exception, Stopped) as error:  # noqa: BLE001  # the exception is the observation
            return ["raises", error.with_traceback(None)]

    def call(self, label, function, *arguments, **options):
        outcome = self.outcome(function, *arguments, **options)
        self.see(label, *outcome)
        return outcome[-1]

    def at(self, offset=OFFSET_INVALID, *text):
        return TopicPartition(self.name, 0, offset, *text)

    def create_topics(self, *names, config=None):
        admin = confluent_kafka.admin.AdminClient(self.common)
        topics = [confluent_kafka.admin.NewTopic(name, 1, config=config or {}) for name in names]
        for future in admin.create_topics(topics).values():
            future.result()

    def next_value(self):
        self._written += 1
        return str(self._written - 1)

    def while_blocked(self, blocking, action, *, reports_wait=False):
        """Call `blocking(timeout)`, and let a second thread act while it is in the library."""
        has_begun, outcomes, ends = threading.Event(), [], []

        def act():
            has_begun.wait()  # the real side never takes the GIL from a thread, so this one goes on only when the call blocks
            time.sleep(0.05)
            outcomes.extend(self.outcome(action))
            if reports_wait:
                outcomes.append("has waited" if time.monotonic() > ends[0] - 0.45 else "has not waited")

        def block(timeout):
            ends.append(time.monotonic() + timeout)
            has_begun.set()
            return blocking(timeout)

        thread = threading.Thread(target=act)
        thread.start()
        outcome, has_timed_out = self.side.timed(lambda timeout: self.outcome(block, timeout), is_busy=True)
        thread.join()
        self.see("after the timeout" if has_timed_out else "before the timeout", *outcome)
        self.see("second thread", *outcomes)

    def signal(self, kind):
        """Set a handler that `exits` or `returns`. Return a function that sends its signal."""

        def handle(*_):
            self.see("handler runs")
            if kind == "exits":
                raise Stopped

        signal.signal(signal.SIGTERM, handle)
        return lambda: os.kill(os.getpid(), signal.SIGTERM)


PROTOCOLS = {
    "range": {"heartbeat.interval.ms": 150},
    "sticky": {"heartbeat.interval.ms": 150, "partition.assignment.strategy": "cooperative-sticky"},
    "kip848": {"group.protocol": "consumer"},
}
CONSUMER_OPTIONS = {
    "manual": {"enable.auto.commit": False},
    "storing": {"enable.auto.offset.store": False},
    "eof": {"enable.partition.eof": True},
    "latest": {"auto.offset.reset": "latest"},
    "error": {"auto.offset.reset": "error"},
}
OFFSETS = {"stored": OFFSET_INVALID, "beginning": OFFSET_BEGINNING, "end": OFFSET_END}
EVERYTHING = 100


class Consuming(Player):
    """A consumer, and sometimes a rival in its group. Only one partition has records, because the order of several is chance.

    With the option `two`, the consumer also subscribes to an empty topic, so that each assignor gives the records to the rival. With
    `other`, the rival takes the empty topic. An option such as `on_revoke=commit` says what a callback does.
    """

    def begin(self):
        options = self.options
        self.topics = [self.name, f"{self.name}-empty"][: 1 + ("two" in options or "other" in options)]
        self.create_topics(*self.topics)
        self.writer = confluent_kafka.Producer(self.common)
        self.write("4")
        self.protocol = next((one for one in options if one in PROTOCOLS), "range")
        self.actions = dict(option.split("=") for option in options if "=" in option)
        self.settings = self.common | PROTOCOLS[self.protocol] | {"group.id": self.name, "fetch.wait.max.ms": 100}
        settings = self.settings | {"auto.offset.reset": "earliest", "auto.commit.interval.ms": 600_000}
        for option in options:
            settings |= CONSUMER_OPTIONS.get(option, {})
        if "impatient" in options:
            settings["max.poll.interval.ms"] = self.side.max_poll_interval_ms
            settings |= {} if self.protocol == "kip848" else {"session.timeout.ms": self.side.max_poll_interval_ms}
        settings |= {"client.id": "main", "on_commit": self.on_commit}
        self.consumer = confluent_kafka.Consumer(settings | self.side.debug)
        self.last = self.rival_thread = None
        self.is_subscribed = self.is_consuming = self.close_hangs = False

    def settle(self):
        self.side.settle_consumer(self.consumer, self.name)
        self.see("has", self.consumer.position(self.consumer.assignment()))

    def end(self):
        """If `close` finds a rebalance that leaves partitions, the group ends while its callbacks run. The option `hasty` risks that."""
        while "hasty" not in self.options and self.knows(
            lambda node: node.group.awaited and not node.group._is_last_event
        ):
            self.consume(EVERYTHING)
            self.settle()
        if not self.close_hangs:
            self.call("close", self.consumer.close)
        self.stop_rival()
        other = confluent_kafka.Consumer(self.settings)
        self.see("committed", other.committed([self.at()], PATIENCE_S))
        self.writer = self.consumer = None  # the simulator collects no cycles, and an idle client costs time

    def knows(self, read):
        """A fact about the node of the imitation."""
        return self.side.fact(lambda: read(self.consumer._tautolog_client.node))

    @property
    def is_rebalancing(self):
        return self.knows(lambda node: node.group.awaited > 0)

    # callbacks

    def on_commit(self, error, partitions):
        self.see("on_commit", error, sorted(partitions))
        if self.actions.get("on_commit") == "raise":
            self.close_hangs |= self.is_consuming  # librdkafka never frees the record that it drops then
            raise ValueError("on_commit")

    def rebalance_callback(self, name):
        def callback(consumer, partitions):
            self.see(name, sorted(partitions), "has", consumer.position(consumer.assignment()))
            action = self.actions.get("on_revoke" if name == "on_lost" else name)
            if action == "raise":
                raise ValueError(name)
            if action == "commit":
                self.call("commit", consumer.commit, asynchronous=False)
            elif action == "unassign" and self.protocol == "range":
                consumer.unassign()
            elif action == "unassign":
                consumer.incremental_unassign(partitions)
            elif action in {"rewind", "pause"}:
                given = [self.at(1) if one == self.at() and action == "rewind" else one for one in partitions]
                (consumer.assign if self.protocol == "range" else consumer.incremental_assign)(given)
                if action == "pause":
                    consumer.pause(given)

        return callback

    # steps

    def subscribe(self):
        if self.rival_thread or self.is_subscribed or self.consumer.assignment() or self.is_rebalancing:
            return False
        names = ["on_assign", "on_revoke", "on_lost"][: 2 if "no_on_lost" in self.options else 3]
        self.consumer.subscribe(self.topics, **{name: self.rebalance_callback(name) for name in names})
        self.is_subscribed = True
        return self.side.let_rebalance()

    def unsubscribe(self):
        if self.protocol == "kip848" and self.is_rebalancing:  # two rebalances would overlap
            return False
        self.is_subscribed = False
        return self.call("unsubscribe", self.consumer.unsubscribe)

    def assign(self, offset):
        if self.is_subscribed or self.is_rebalancing:
            return False
        return self.call("assign", self.consumer.assign, [self.at(int(OFFSETS.get(offset, offset)))])

    def unassign(self):
        return not self.is_subscribed and not self.is_rebalancing and self.call("unassign", self.consumer.unassign)

    def write(self, count="2"):
        for _ in range(int(count)):
            self.writer.produce(self.name, self.next_value())
        assert self.writer.flush(PATIENCE_S) == 0

    def poll(self):
        self.receive(self.consumer.poll)

    def consume(self, count):
        self.receive(lambda timeout: self.batch(timeout, int(count)))

    def receive(self, blocking):
        """During an incremental rebalance, records race with callbacks. Only a batch of all records has a single result."""
        if self.knows(lambda node: bool(node.group.awaited and node.group.member.cooperative and node.assigned)):
            blocking = self.batch
        outcome, _ = self.side.timed(lambda timeout: self.outcome(blocking, timeout))
        self.see("gets", *outcome)
        for one in outcome[0] if isinstance(outcome[0], list) else outcome:
            self.last = one if isinstance(one, confluent_kafka.Message) else self.last

    def batch(self, timeout, count=EVERYTHING):
        self.is_consuming = True
        try:
            return self.consumer.consume(count, timeout)
        finally:
            self.is_consuming = False

    def during(self, call, what, *arguments):
        """A second thread acts during a `poll` or `consume` that has no callback to run before."""
        kinds = self.knows(lambda node: sorted({type(event).__name__ for event in node.events} - {"Barrier"}))
        if not set(kinds) <= ({"Fetched"} if call == "consume" else set()):
            return False
        if what == "rival" and not self.rival_may_join():
            return False
        actions = {
            "signal": lambda: self.signal(*arguments),
            "position": lambda: lambda: self.consumer.position([self.at()]),
            "commit": lambda: lambda: self.consumer.commit(asynchronous=False),
            "store": lambda: lambda: self.consumer.store_offsets(offsets=[self.at(3)]),
            "pause": lambda: lambda: self.consumer.pause([self.at()]),
            "write": lambda: lambda: self.write("1"),
            "rival": lambda: self.start_rival,
        }
        blocking = self.consumer.poll if call == "poll" else self.batch
        return self.while_blocked(blocking, actions[what](), reports_wait=what in {"store", "position"})

    def commit(self, *words):
        options = {"asynchronous": "async" in words}
        if "message" in words:
            options["message"] = self.last
        elif "offset" in words:
            options["offsets"] = [self.at(1, "text")]
        self.call("commit", self.consumer.commit, **options)

    def store(self, what):
        options = {"message": self.last} if what == "message" else {"offsets": [self.at(3, "stored")]}
        self.call("store", self.consumer.store_offsets, **options)

    def seek(self, offset):
        self.call("seek", self.consumer.seek, self.at(int(OFFSETS.get(offset, offset))))

    def pause(self):
        self.call("pause", self.consumer.pause, [self.at()])

    def resume(self):
        self.call("resume", self.consumer.resume, [self.at()])

    def ask(self):
        self.call("committed", self.consumer.committed, [self.at()], PATIENCE_S)
        self.call("is a member", lambda: bool(self.consumer.memberid()))

    def oversleep(self):
        if "impatient" not in self.options or not self.is_subscribed or self.is_rebalancing:
            return False
        return self.side.oversleep()

    def rival(self, what):
        if what == "joins" and self.rival_may_join():
            self.start_rival()
        elif what == "leaves" and self.rival_thread and not self.is_rebalancing:
            if self.protocol == "sticky" and len(self.topics) == 1:  # without partitions, it closes but does not leave
                return False
            self.stop_rival()
        else:
            return False
        return self.side.let_rebalance()

    def rival_may_join(self):
        """With one topic, KIP-848 only changes the epoch of the consumer, at a moment that nobody can see."""
        if self.rival_thread or not self.is_subscribed or "impatient" in self.options or self.is_rebalancing:
            return False
        return self.protocol != "kip848" or len(self.topics) > 1

    def start_rival(self):
        """Its id sorts first, so the assignor `range` prefers it."""
        rival = confluent_kafka.Consumer(self.settings | {"client.id": "a", "enable.auto.commit": False})
        rival.subscribe([self.topics["other" in self.options]])
        self.rival_must_stop = threading.Event()

        def run():
            while not self.rival_must_stop.is_set():
                rival.poll(0.1)
            rival.close()

        self.rival_thread = threading.Thread(target=run)
        self.rival_thread.start()

    def stop_rival(self):
        if self.rival_thread:
            self.rival_must_stop.set()
            self.rival_thread.join()
            self.rival_thread = None


PRODUCER_OPTIONS = {
    "idempotent": {"enable.idempotence": True},
    "lingering": {"linger.ms": 50_000},
    "small": {"queue.buffering.max.messages": 2},
    "quiet": {"delivery.report.only.error": True},
}


class Producing(Player):
    """A producer. With the option `transactional`, it has transactions."""

    is_fenced = False

    def begin(self):
        self.create_topics(self.name, config={"max.message.bytes": "500"})
        settings = self.common | {"message.max.bytes": 20_000, "on_delivery": self.report("default")}
        for option in self.options:
            settings |= PRODUCER_OPTIONS.get(option, {})
        self.identity = {"transactional.id": self.name} if "transactional" in self.options else {}
        self.producer = confluent_kafka.Producer(settings | self.identity | self.side.debug)

    @cached_property
    def reader(self):
        settings = {"group.id": self.name, "enable.partition.eof": True, "fetch.wait.max.ms": 50}
        return confluent_kafka.Consumer(self.common | settings | {"enable.auto.commit": False})

    def settle(self):
        """`len` also counts events, and librdkafka can make two of them for the records that linger."""
        expected = self.side.settle_producer(self.producer, self.name)
        self.see(
            "len", min(len(self.producer), expected) if "lingering" in self.options and expected else len(self.producer)
        )

    def end(self):
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", RuntimeWarning)  # as an error, it makes the library raise `SystemError`
            self.call("close", self.producer.close)
        for one in caught:
            self.see("warning", one.category.__name__, str(one.message).partition(":")[0], Path(one.filename).name)
        self.see("topic", self.side.eventually(self.read))
        self.see("committed", self.reader.committed([self.at()], PATIENCE_S))
        self.reader.close()

    def read(self):
        self.reader.assign([self.at(0)])
        found = []
        while not (message := self.reader.poll(PATIENCE_S)).error():
            found.append(f"{message.offset()}={message.value().decode().strip()}")
        return found

    def report(self, action):
        def callback(error, message):
            if error and error.code() == KafkaError._PURGE_QUEUE:  # their order is chance
                self.see("report", error)
                return
            self.see(f"report {action}", error or message.offset(), message.partition(), message.value()[:3])
            if action == "raises":
                raise ValueError(message.value()[:3])

        return callback

    # steps

    def produce(self, what="default"):
        size = {"large": 1000, "huge": 30_000}.get(what, 0)
        options = {"on_delivery": self.report(what)} if what == "raises" else {}
        options |= {"partition": 7 if what == "nowhere" else 0}
        self.call("produce", self.producer.produce, self.name, self.next_value().ljust(size), **options)

    def poll(self):
        self.call("poll", lambda: self.producer.poll(0) > 0)

    def flush(self):
        if not self.is_fenced:  # after a fatal error in `flush`, the next callback fails with a `SystemError`
            self.call("flush", self.producer.flush, PATIENCE_S)

    def purge(self):
        self.call("purge", self.producer.purge)

    def during(self, _call, what, *arguments):
        """A second thread acts during a `poll` that has no callback to run before."""
        if self.side.fact(lambda: bool(self.producer._tautolog_client.node.events)):
            return False
        action = self.signal(*arguments) if what == "signal" else lambda: len(self.producer)
        return self.while_blocked(lambda timeout: self.producer.poll(timeout) > 0, action)

    def init(self):
        self.call("init", self.producer.init_transactions, PATIENCE_S)

    def transaction(self, what):
        self.call(what, getattr(self.producer, f"{what}_transaction"), *[PATIENCE_S] * (what != "begin"))

    def offsets(self):
        offsets, member = [self.at(int(self.next_value()), "text")], self.reader.consumer_group_metadata()
        self.call("offsets", self.producer.send_offsets_to_transaction, offsets, member, PATIENCE_S)

    def fence(self):
        if self.identity:
            self.is_fenced = True
            confluent_kafka.Producer(self.common | self.identity).init_transactions(PATIENCE_S)


PLAYERS = {"consumer": Consuming, "producer": Producing}


def _sequences(kind, option_choices, beginnings, weights):
    options = st.tuples(*(st.sampled_from(choices) for choices in option_choices))
    pieces = st.sampled_from([piece for group, weight in weights.items() for piece in group.split("|") * weight])
    steps = st.tuples(st.sampled_from(beginnings), st.lists(pieces, min_size=3, max_size=7))
    return st.builds(lambda chosen, drawn: written(kind, chosen, [drawn[0], *drawn[1]]), options, steps)


_CONSUMER_OPTIONS = [
    ["range", "sticky", "kip848"],
    ["", "manual"],
    ["", "", "storing"],
    ["", "", "on_assign=raise", "on_assign=rewind", "on_assign=pause", "on_assign=commit"],
    ["", "on_revoke=commit", "on_revoke=raise", "on_revoke=unassign"],
    ["", "", "", "on_commit=raise"],
]
_CONSUMER_STEPS = {
    "poll": 6,
    "consume 2|consume 100|write|commit|commit async": 2,
    "commit message|commit message async|commit offset|store message|store offset|pause|resume|ask": 1,
    "seek 0|seek 2|seek beginning|seek end|seek 99|unsubscribe|subscribe": 1,
    "during consume signal exits|during consume signal returns|during poll signal exits|during poll signal returns": 1,
    "during consume position|during consume commit|during consume pause|during poll store|during poll write|during poll commit": 1,
}
_SUBSCRIBED = ["subscribe, poll", "subscribe, consume 2", "subscribe"]
_PRODUCER_OPTIONS = [["", "lingering"], ["", "", "small"], ["", "", "quiet"]]
_PRODUCER_STEPS = {
    "produce": 5,
    "produce raises|poll|flush": 2,
    "produce large|produce huge|produce nowhere|purge|during poll signal exits|during poll len": 1,
}
SEQUENCES = st.one_of(
    _sequences(
        "consumer",
        [*_CONSUMER_OPTIONS, ["", "", "latest"], ["", "two", "other"]],
        [*_SUBSCRIBED, "subscribe, poll, rival joins"],
        _CONSUMER_STEPS | {"rival joins|rival leaves|during consume rival": 4},
    ),
    _sequences(
        "consumer",
        [*_CONSUMER_OPTIONS, ["", "", "latest", "error"], ["", "eof"]],
        [*_SUBSCRIBED, "assign stored", "assign 1"],
        _CONSUMER_STEPS | {"assign stored|assign 1|assign end|unassign": 1},
    ),
    _sequences(
        "consumer",
        [*_CONSUMER_OPTIONS, ["", "", "latest"], ["impatient", "impatient no_on_lost"]],
        ["subscribe, poll, oversleep", "subscribe, consume 2, commit, oversleep"],
        _CONSUMER_STEPS,
    ),
    _sequences("producer", [*_PRODUCER_OPTIONS, ["", "idempotent"]], ["produce", "produce raises"], _PRODUCER_STEPS),
    _sequences(
        "producer",
        [*_PRODUCER_OPTIONS, ["transactional"]],
        ["init, transaction begin, produce", "init, transaction begin", "init"],
        _PRODUCER_STEPS | {"transaction begin|transaction commit|transaction abort|offsets": 3, "fence|init": 1},
    ),
)
