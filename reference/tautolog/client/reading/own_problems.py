"""Asks brokers for the problems that only they can see (`tautolog.core.runtime.problems`).

Other Kafkas report none.
"""

from __future__ import annotations

import json
from contextlib import closing
from typing import Final, NamedTuple

from tautolog.client.admin.configs import BROKER, DESCRIBE_CONFIGS
from tautolog.client.cluster import BROKEN
from tautolog.client.link import Link
from tautolog.client.reading.partitions import View
from tautolog.common.text import escaped
from tautolog.core.runtime import problems
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.describe_configs import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResponse,
)
from tautolog.protocol.topic_partition import TopicPartition

FENCED_ANSWER_MS: Final = 500
"""A fenced broker may say why it is fenced. But it is reported anyway, and it often hangs, so its answer is not worth a long wait."""


class Reported(NamedTuple):
    """One problem of a broker. A newer broker may report a kind or a severity that this program does not know."""

    node_id: int
    severity: str
    kind: str
    text: str
    advice: str
    partitions: tuple[TopicPartition, ...]

    def concerns(self, node_id: int) -> bool:
        """Whether that node has the problem. A broker also reports for the controllers, which no client can ask."""
        if self.text.startswith(problems.RELAYED):
            return self.text.startswith(f"{problems.RELAYED} {node_id} ")
        return self.node_id == node_id


def read(link: Link, view: View) -> list[Reported]:
    """Return the problems of all running and all fenced brokers."""
    return of(ask(link, view))


def ask(link: Link, view: View) -> dict[int, DescribeConfigsResponse | None]:
    """Ask these brokers at once. None stands for no answer."""

    def ask_one(node_id: int) -> DescribeConfigsResponse | None:
        body = DescribeConfigsRequest([DescribeConfigsResource(BROKER, str(node_id), [problems.CONFIG])])
        if node_id not in view.fenced:
            answer: DescribeConfigsResponse | None = link.maybe(node_id, DESCRIBE_CONFIGS, body)
            return answer
        try:
            with closing(link.cluster.connection(view.fenced[node_id], FENCED_ANSWER_MS)) as connection:
                version = connection.version(DESCRIBE_CONFIGS)
                answer = None if version is None else connection.ask(DESCRIBE_CONFIGS.key, version, body)
        except BROKEN:
            return None
        return answer

    return link.each(sorted({*view.running, *view.fenced}), ask_one)


def of(answers: dict[int, DescribeConfigsResponse | None]) -> list[Reported]:
    """Return the problems in the answers."""
    reported = [
        problem
        for node_id, answer in answers.items()
        for result in (answer.results if answer else ())
        for config in result.configs
        if config.name == problems.CONFIG and config.value
        for problem in parse(node_id, config.value)
    ]
    return reported + _of_refusals(answers)


def _of_refusals(answers: dict[int, DescribeConfigsResponse | None]) -> list[Reported]:
    """A broker that refuses a user whom another one accepts has other configs, and hides its problems.

    If all refuse, it may be Apache Kafka, which wants DescribeConfigs. The check of the voters reports that user.
    """
    codes = {node_id: result.error_code for node_id, answer in answers.items() if answer for result in answer.results}
    if ErrorCode.NONE not in codes.values():
        return []
    text = "was not checked, because it does not authorize this user, although another broker does"
    advice = "give all nodes the same authorizer.class.name and super.users"
    return [
        Reported(node_id, "unknown", "not-checked", text, advice, ())
        for node_id, code in codes.items()
        if code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    ]


def parse(node_id: int, value: str) -> list[Reported]:
    """Read the value of the config. A value that cannot be read is a problem, too, because it may hide one."""
    try:
        return [
            Reported(
                node_id,
                escaped(one["severity"]),
                escaped(one["kind"]),
                escaped(one["text"]),
                escaped(one["advice"]),
                tuple((escaped(topic), int(index)) for topic, index in one["partitions"]),
            )
            for one in json.loads(value)
        ]
    except (ValueError, TypeError, LookupError, AttributeError, ArithmeticError, RecursionError):
        text, advice = "reports its problems in an unknown format", "use the same version of Tautolog as the broker"
        return [Reported(node_id, "unknown", "not-checked", text, advice, ())]
