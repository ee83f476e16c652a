"""The base of operators that play clients badly: they send requests too late, twice, out of order and with old epochs.

They have no model. The checks in the brokers know the state that each request meets, and judge its answer.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import deepcopy
from typing import Any, Final

from tautolog.campaign.swarm.features import Focus
from tautolog.campaign.swarm.operators.operator import Operator, Scene
from tautolog.campaign.swarm.operators.topics import creation
from tautolog.core.journal import coordinator_of
from tautolog.core.messages._base import Message
from tautolog.core.metadata.image import Image, Topic
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.sim.choices import Stream
from tautolog.sim.clients.scripts import Script

_REMEMBERED: Final = 12


class Zombies(Operator):
    """Remembers its last requests, to send them again."""

    focus = Focus.GROUPS

    def __init__(self, scene: Scene, stream: Stream) -> None:
        super().__init__(scene, stream)
        self._sent: list[tuple[int, Message, int]] = []

    def image(self) -> Image | None:
        """The metadata of any broker. Reading its memory saves the steps of a request."""
        node = self.scene.node(self.any_broker())
        return None if node is None else node.image

    def locate(self, key: str, topic: str = OFFSETS_TOPIC) -> Script[int | None]:
        """The coordinator of a group or a transactional id. The first question creates its topic."""
        image = self.image()
        if image is not None and (broker := coordinator_of(image, topic, key)) > 0:
            return broker
        return (yield from self.coordinator(key, int(topic != OFFSETS_TOPIC)))

    def own_topic(self) -> Script[Topic | None]:
        """The topic with the name of this operator, if its one partition has a leader. Create it if it is missing."""
        image = self.image()
        topic = image.topics.get(self.name) if image else None
        if topic is None:
            yield from self.ask(self.any_broker(), creation(self.name, 1, {"cleanup.policy": "delete"}))
        # a copy, because the broker changes its image while the caller waits for answers
        return deepcopy(topic) if topic is not None and topic.partitions[0].leader > 0 else None

    def send(self, broker: int, body: Message, since: int = 0, until: int = 99) -> Script[Any]:
        """Send a request, and return its answer or a `Failure`."""
        version = self._remember(broker, body, since, until)
        return (yield from self.ask(broker, body, version, version))

    def post(self, broker: int, body: Message, then: Callable[[Any], None], since: int = 0) -> Script[None]:
        """Send a request, and go on. `then` gets its answer or a `Failure`."""
        version = self._remember(broker, body, since, 99)
        yield from self.ask(broker, body, version, version, then=then)

    def _remember(self, broker: int, body: Message, since: int, until: int) -> int:
        version = self.version(type(body), since, until)
        self._sent = [*self._sent[1 - _REMEMBERED :], (broker, body, version)]
        return version

    def repeat(self) -> Script[None]:
        """Send a late copy of a request, as after a timeout."""
        if self._sent:
            broker, body, version = self.stream.pick([*self._sent, *self._sent[-2:]])
            yield from self.ask(broker, body, version, version, then=_ignore)


def _ignore(_answer: Any) -> None:
    """Nobody waits for the answer to a late copy."""
