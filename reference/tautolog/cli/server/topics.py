"""Reads the topics that `tautolog serve` creates at its start. The form extends that of `KAFKA_CREATE_TOPICS` in wurstmeister's image."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Final

from tautolog.cli.errors import Usage
from tautolog.cli.server.spellings import unquoted
from tautolog.common import values
from tautolog.core.configs import definitions
from tautolog.core.metadata import names
from tautolog.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig

VARIABLE: Final = "KAFKA_CREATE_TOPICS"
SEPARATOR: Final = "KAFKA_CREATE_TOPICS_SEPARATOR"
_FORM: Final = "write NAME:PARTITIONS:REPLICAS:CONFIG=VALUE, for example orders:3 or users:1:cleanup.policy=compact"
_POLICIES: Final = frozenset({"compact", "delete"})


def of_variables(variables: Mapping[str, str]) -> list[str]:
    r"""Return the text of each topic in `KAFKA_CREATE_TOPICS`.

    >>> of_variables({VARIABLE: "a:1:1, b:2:1:compact,delete,\n"})
    ['a:1:1', 'b:2:1:compact,delete']
    >>> of_variables({VARIABLE: "a:1:1:delete --config=retention.ms=5 --config segment.ms=9,b"})
    ['a:1:1:delete:retention.ms=5:segment.ms=9', 'b']
    """
    separator = unquoted(variables.get(SEPARATOR, "")) or ","
    separator = "\n" if separator in {"$'\\n'", "\\n"} else separator  # that image lets a shell read it
    texts: list[str] = []
    listed = variables.get(VARIABLE, "").strip().strip("\"'")  # Compose keeps the quotes of `- NAME="VALUE"`
    listed = re.sub(r"\s+--config[=\s]+", ":", listed)  # that image passes such words on to kafka-topics.sh
    for text in (text for entry in listed.split(separator.strip(" ") or "\n") for text in _split_at_spaces(entry)):
        if (
            re.fullmatch(r"(compact|delete)(:[^:]+=.*)?", text)
            and texts
            and texts[-1].endswith(tuple(f"{sign}{word}" for sign in ":=" for word in _POLICIES))
        ):
            texts[-1] += f",{text}"
        elif texts and "=" in text.partition(":")[0]:
            texts[-1] += f",{text}"  # `read` refuses it
        else:
            texts.append(text)
    return texts


def _split_at_spaces(entry: str) -> list[str]:
    """A space separates two topics, unless it is beside a colon, or between a number and its unit.

    >>> _split_at_spaces("a: 3 :1 b:1:1:retention.ms = 7 days c")
    ['a:3:1', 'b:1:1:retention.ms=7 days', 'c']
    """
    texts: list[str] = []
    entry = re.sub(r"\s+(?=[:=])|(?<=[:=]) +(?=\d|-1|compact\b|delete\b|[\w.]+ *=)|(?<==) +", "", entry)
    for word in entry.split():
        if texts and re.search(r"=.*\d$", texts[-1]) and values.is_unit(re.sub(r":\D.*", "", word)):
            texts[-1] += f" {word}"
        else:
            texts.append(word)
    return texts


def _continues(topic: str, word: str) -> bool:
    """Whether a name is probably meant as a number or a policy of the topic before it, as in `a:3 1` or `a:1:1 compact`."""
    if word.isdecimal():
        return not re.fullmatch(r"[^:]+:\d+:\d+", topic)  # after both numbers, it is a name such as 2024
    return word in _POLICIES and ":" in topic


def read(texts: Iterable[str], origin: str = "") -> tuple[CreatableTopic, ...]:
    """Return the topics. A later text replaces an earlier one for the same topic. Raises `Usage`, after `origin`."""
    topics = {}
    for text in texts:
        try:
            topic = _topic(text)
        except ValueError as error:
            raise Usage(f"{origin}topic {text}: {error}") from None
        topics[topic.name] = topic
    return tuple(topics.values())


def read_variable(texts: Sequence[str]) -> tuple[CreatableTopic, ...]:
    """`read`, but refuse a surprise that can cost records, because nobody reads the warnings of a container."""
    topics = read(texts, f"{VARIABLE}: ")
    earlier: dict[str, set[str]] = {}
    for before, text in pairwise(["", *texts]):
        if before and text == "compact":
            raise Usage(
                f"{VARIABLE}: to compact the topic {before}, write {before}:compact; "
                "for a topic named compact, write compact:PARTITIONS"
            )
        topic = _topic(text)
        configs = {
            f"{config.name}={config.value}" for config in topic.configs if definitions.decides_removals(config.name)
        }
        if dropped := earlier.get(topic.name, set()) - configs:
            raise Usage(
                f"{VARIABLE}: the topic {topic.name} is given twice, and {text} would drop its {min(dropped)}; "
                "remove one entry"
            )
        earlier[topic.name] = configs
    return topics


def surprises(texts: Iterable[str]) -> list[str]:
    """Return warnings about valid texts whose result is probably not the intended one."""
    warnings = []
    earlier: dict[str, str] = {}
    for before, text in pairwise(["", *texts]):
        name = _topic(text).name
        if earlier.get(name, text) != text:
            warnings.append(f"the topic {name} is given twice: {text} replaces {earlier[name]}")
        elif name.startswith("-") and name not in earlier:
            warnings.append(f"the list of topics has a topic named {name}; it is not read as an option or as YAML")
        elif before and _continues(before, text):
            warnings.append(
                f"the list of topics has a topic named {name}; if it is a part of {before}, write {before}:{text}"
            )
        earlier[name] = text
    return warnings


def check_replicas(topics: Iterable[CreatableTopic], settings: Mapping[str, str], brokers: int) -> None:
    """Refuse a topic for which the brokers of `--brokers` would wait in vain."""
    for topic in topics:
        if topic.replication_factor > brokers and settings.get("max.replication.factor", "0") == "0":
            advice = "ask for fewer, or add --dev"
            raise Usage(
                f"topic {topic.name} asks for {topic.replication_factor} replicas, but --brokers is {brokers}: {advice}"
            )


def _topic(text: str) -> CreatableTopic:
    name, *fields = (part.strip() for part in text.split(":"))
    if problem := names.problem(name):
        raise ValueError(problem)
    numbers = [-1, -1]  # the defaults of the broker
    for place, most in enumerate((2**31 - 1, 2**15 - 1)):
        if fields and (fields[0].isdecimal() or not fields[0]) and (number := fields.pop(0)):
            numbers[place] = int(number)
            if not 0 < numbers[place] <= most:
                raise ValueError(f"{number} is not a number from 1 to {most}")
    configs: dict[str, str] = {}
    for field in filter(None, fields):
        config, equals, value = (f"cleanup.policy={field}" if {*field.split(",")} <= _POLICIES else field).partition(
            "="
        )
        if not equals:
            raise ValueError(_FORM)
        if config not in definitions.topic():
            raise ValueError(f"{config} is not a topic config")
        value = values.config(config, value)
        if configs.setdefault(config, value) != value:
            raise ValueError(f"{config} has two values, {configs[config]} and {value}")
        definitions.topic()[config].read(configs[config])
    return CreatableTopic(name, numbers[0], numbers[1], [], [CreatableTopicConfig(*item) for item in configs.items()])
