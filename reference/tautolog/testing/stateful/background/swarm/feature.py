"""The base classes of the features: one for all, and one for those that send their own requests."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any, ClassVar, Final, TypeVar

from tautolog.core.runtime.ports import Chance
from tautolog.protocol.messages._base import ZERO_UUID, Message
from tautolog.protocol.messages.metadata import (
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponsePartition,
)
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.link import Failure
from tautolog.sim.clients.scripts import Ask, Script, ScriptClient
from tautolog.testing.stateful.background.base import PREFIX, Background
from tautolog.testing.stateful.brokers.features import Features
from tautolog.testing.stateful.clients.base import RecordedClient, Surroundings
from tautolog.testing.stateful.clients.consumers import RecordedConsumer
from tautolog.testing.stateful.clients.error_log import BrokerError
from tautolog.testing.stateful.clients.producers import RecordedProducer
from tautolog.testing.stateful.model.violations import Suspicion, Violation

_ANY_VERSION: Final = 32767
_Producer = TypeVar("_Producer", bound=RecordedProducer)


class Feature:
    """One feature in one workload. It is created after the topics and before the applications. No method must be overridden."""

    name: ClassVar[str]
    needs: ClassVar[Mapping[int, int]] = {}
    """Its APIs, with their lowest versions."""
    aims: ClassVar[tuple[tuple[str, str], ...]] = ()
    """The roles and moments at which a fault of a simulated broker hits this feature."""

    def __init__(self, background: Background) -> None:
        self.uses = 0
        """How often the brokers have served it. A feature without a use was not tested."""
        self._background, self._session, self._style = background, background.session, background.style
        self._model, self._name_prefix = self._session.model, self._session.transport.prefix
        self._client_name = PREFIX + self.name.replace(" ", "-")
        self._chance = self._style.choices.stream(self._client_name)
        background.needs |= Counter(self.needs)
        self._begin()

    @classmethod
    def missing(cls, offer: Features) -> str:
        """What it needs and some broker lacks, or an empty text."""
        return offer.missing(cls.needs)

    @property
    def is_refused(self) -> bool:
        """Whether a permission or a policy of the brokers has ended its work."""
        return self.name in self._session.refusals.skipped

    def _begin(self) -> None:
        """Prepare the topics and the state. It may wait."""

    def start(self, equip: Equipment) -> None:
        """Start the feature's own clients, which get the options of the other features from `equip`."""

    def producer_options(self) -> Mapping[str, Any]:
        """The options of a producer that is about to start."""
        return {}

    def consumer_options(self, application: str | None) -> Mapping[str, Any]:  # noqa: ARG002  # for subclasses
        """The options of a consumer that is about to start, as a member for this application or else without a group."""
        return {}

    def producer_started(self, producer: RecordedProducer) -> None:
        """A producer has started, and has sent no request but ApiVersions yet."""

    def consumer_started(self, consumer: RecordedConsumer) -> None:
        """The same for a consumer."""

    def work(self) -> None:
        """Take a turn in a round of the workload, without waiting."""

    def take_turn(self) -> None:
        """Take a turn that the test has asked for."""
        self.work()

    @property
    def is_idle(self) -> bool:
        """Whether each of its calls has ended."""
        return True

    def pending(self) -> Violation | None:
        """What the healed and quiet cluster still owes this feature. It is asked again until the time is over, and it may wait."""
        return None

    def stop(self) -> None:
        """The run ends, and its groups are about to be deleted."""

    def _one_in(self, times: int) -> bool:
        return not self._chance.below(times)

    def _violated(
        self, name: str, text: str, place: TopicPartition | None = None, suspicions: tuple[Suspicion, ...] = ()
    ) -> None:
        """After an accepted loss, offsets, epochs and the state of groups may rightly go back."""
        if place is None or not self._model.records.reuses_offsets(place[0]):
            self._model.violations.append(Violation(name, text, place, suspicions=suspicions))

    def _configure(self, config: Mapping[str, str]) -> bool:
        """Change both topics, and return whether the brokers have accepted that."""
        session = self._session
        return "alter configs" not in session.admin.lacks and all(
            session.configure_topic(topic, config).ok for topic in self._style.partitions
        )

    def _topic_of(self, client: RecordedClient, entry: Any) -> str:
        """The name of a topic in a request or a response, which has its real name or its id."""
        names = (view.name for view in client.node.topics.values() if view.topic_id == entry.topic_id)
        return (getattr(entry, "name", "") or getattr(entry, "topic", "") or next(names, "")).removeprefix(
            self._name_prefix
        )


class FeatureClient(RecordedClient):
    """A client that only one feature needs. If the brokers refuse it, the run goes on without that feature."""

    def __init__(self, around: Surroundings, feature: str, name: str, kind: Callable[..., Any], **options: Any) -> None:
        self._feature = feature
        super().__init__(around, name, kind, **options)

    def _refused(self, error: BrokerError) -> None:
        self._around.refusals.skip(self._feature, error)


class Equipment:
    """Starts clients with all features of a workload."""

    def __init__(self, features: list[Feature]) -> None:
        self._features = features

    def producer(self, start: Callable[..., _Producer], **options: Any) -> _Producer:
        """Call `start` with these options and those of the features, and return its producer."""
        for feature in self._features:
            options |= feature.producer_options()
        producer = start(**options)
        for feature in self._features:
            feature.producer_started(producer)
        return producer

    def consumer(
        self, start: Callable[..., RecordedConsumer], application: str | None, **options: Any
    ) -> RecordedConsumer:
        """The same for a consumer."""
        for feature in self._features:
            options |= feature.consumer_options(application)
        consumer = start(**options)
        for feature in self._features:
            feature.consumer_started(consumer)
        return consumer


def _no_script() -> Script[None]:
    yield from ()


def _script_client(chance: Chance, *, bootstrap: object, **options: Any) -> ScriptClient:  # noqa: ARG001  # each request names its broker
    return ScriptClient(chance, _no_script(), **options)


class ScriptedFeature(Feature, ABC):
    """A feature that runs `_act` in some rounds, one at a time. It repeats no request, because its next turn comes soon."""

    rounds_between: ClassVar[int]
    """The mean number of rounds from one action to the next."""

    def start(self, equip: Equipment) -> None:  # noqa: ARG002  # its client is neither a producer nor a consumer
        self._client = FeatureClient(self._session.around, self.name, self._client_name, _script_client)
        self._partitions: dict[TopicPartition, MetadataResponsePartition] = {}
        """As in the last metadata. It is emptied after an error."""
        self._controller = -1
        self._is_idle = True

    @abstractmethod
    def _act(self) -> Script[None]: ...

    def work(self) -> None:
        if self._one_in(self.rounds_between):
            self.take_turn()

    def take_turn(self) -> None:
        self._run_script(self._act())

    @property
    def is_idle(self) -> bool:
        return self._is_idle

    def _run_script(self, script: Script[None]) -> None:
        def whole() -> Script[None]:
            if self._partitions or (yield from self._refresh()):
                yield from script
            self._is_idle = True

        if self._is_idle and not self.is_refused:
            self._is_idle = False
            self._client.host.act(self._client.node.run, whole())

    def _refresh(self, broker: int | None = None) -> Script[bool]:
        """Get the metadata from a broker, by default from any one. Return whether it has all partitions of the workload."""
        topics = [MetadataRequestTopic(ZERO_UUID, self._name_prefix + topic) for topic in self._style.partitions]
        broker = self._chance.pick(list(self._session.admin.brokers)) if broker is None else broker
        response: MetadataResponse | None
        response = yield from self._ask(broker, MetadataRequest(topics, allow_auto_topic_creation=False))
        found = {
            (str(topic.name).removeprefix(self._name_prefix), partition.partition_index): partition
            for topic in (response.topics if response else ())
            if str(topic.name).startswith(self._name_prefix)
            for partition in topic.partitions
        }
        if response is None or not found.keys() >= {*self._background.places}:
            return False
        self._partitions, self._controller = dict(sorted(found.items())), response.controller_id
        return True

    def _ask(self, broker: int, body: Message) -> Script[Any]:
        """The response, or None."""
        address = self._session.admin.brokers.get(broker)
        outcome = None if address is None else (yield Ask(address, body, _ANY_VERSION))
        if outcome is None or isinstance(outcome, Failure):
            self._partitions = {}
            return None
        return outcome

    def _ask_about(self, leader: int, body: Message) -> Script[Any]:
        """The only partition of the response, if it has no error."""
        response = yield from self._ask(leader, body)
        found = [partition for topic in (response.topics if response else ()) for partition in topic.partitions]
        if found and not found[0].error_code:
            return found[0]
        self._partitions = {}
        return None

    def _any_partition(self) -> tuple[TopicPartition, MetadataResponsePartition]:
        return self._chance.pick(list(self._partitions.items()))
