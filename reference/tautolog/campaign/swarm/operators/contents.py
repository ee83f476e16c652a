"""The base of operators with a model whose subjects live on a topic: records, committed offsets, and the start offsets of share groups."""

from __future__ import annotations

from tautolog.campaign.swarm.operators.model_based import Change, ModelBasedOperator, Subject
from tautolog.campaign.swarm.operators.topics import NO_BROKERS, deletion
from tautolog.protocol.errors import ErrorCode
from tautolog.sim import requests
from tautolog.sim.clients.scripts import Script


class Contents(ModelBasedOperator):
    """Each subject has a topic with its name. Sometimes the topic is deleted and created again. Then the subject must be blank."""

    partitions = 1

    def topic_configs(self) -> dict[str, str]:
        """Choose the configs of a new topic."""
        return {}

    def work_on(self, subject: Subject) -> Script[None]:
        """Create the topic if it is missing. Otherwise change the subject."""
        if subject.topic_id is not None and self.stream.happens(900_000):
            yield from super().work_on(subject)
            return
        if not self.informed(subject):
            return
        # The subject has no state while it has no topic, so a stand-in records the fate of the requests.
        topic, subject.retired = Subject(subject.name, [None], seen=subject.seen), True
        existed, subject.topic_id = subject.topic_id is not None, None
        body = requests.create_topic(subject.name, self.partitions, self.topic_configs())
        created = Change(body, "created", since=7, done=[ErrorCode.TOPIC_ALREADY_EXISTS], unlucky=NO_BROKERS)
        answer = None
        for change in [deletion(subject.name), created][not existed :]:
            brokers = self.informed(topic)
            if topic.retired or not brokers:
                return
            answer = yield from self.make(self.stream.pick(brokers), topic, change, in_earnest=True)
        if answer is not None and not topic.retired:
            subject.states, subject.retired, subject.seen = [self.blank], False, topic.seen
            subject.topic_id = answer.topics[0].topic_id
            broker = (yield from self.reach(subject)) if existed else None
            if broker is not None:
                yield from self.verify(broker, subject)

    def audit(self) -> Script[None]:
        """Read the subjects that certainly have a topic."""
        self.subjects = [subject for subject in self.subjects if subject.topic_id is not None]
        yield from super().audit()
