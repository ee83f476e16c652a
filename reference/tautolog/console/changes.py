"""The requests of the page that change the cluster. `application.py` serves them only with `--console-write`.

Each writes a line to the log before it acts. The line has names but no values, because a record or a config may be a secret.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Callable
from typing import Final

from tautolog.client import positions, records, sending
from tautolog.client.admin import groups, intents, topics
from tautolog.client.admin.configs import change_topic
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.link import CHANGE_MS, connect
from tautolog.client.reading.partitions import of_topic
from tautolog.client.reading.totals import Row
from tautolog.common import values
from tautolog.console import fields, keys, letters, places
from tautolog.protocol.topic_partition import TopicPartition

_log = logging.getLogger("tautolog.console")

MOST_BYTES: Final = 4 << 20
"""The size of a request of the page."""


def send(cluster: Cluster, asked: Row) -> Row:
    """Send a `record`, which has the form of a line of `produce --json`. Return its place."""
    topic, record = fields.required(asked, "topic"), records.from_json(json.dumps(asked.get("record")), "the record")
    _log.info("console: %s sends a record to %r", asked["visitor"], topic)
    with connect(cluster) as link:  # a sender would wait for a missing topic
        of_topic(link, topic)
    place: Row = {"topic": topic}

    def note(_token: object, partition: int, offset: int) -> None:
        place.update(partition=partition, offset=offset)

    with sending.sender(cluster, on_acknowledged=note) as sender:
        sender.send(topic, record, token=record)
        sender.finish()
    return place


def create_topic(cluster: Cluster, asked: Row) -> Row:
    """Create a topic. Without `partitions` or `replication_factor`, it gets the default of the cluster."""
    topic, configs = fields.required(asked, "topic"), _configs(asked)
    partitions, copies = (fields.optional_number(asked, name, 1) for name in ("partitions", "replication_factor"))
    given = {name: value for name, value in configs.items() if value is not None}
    _log.info("console: %s creates the topic %r", asked["visitor"], topic)
    with connect(cluster, CHANGE_MS) as link:
        made = topics.create_topic(link, topic, partitions, copies, given)
        return topics.describe_new(link, made)[0]


def alter_topic(cluster: Cluster, asked: Row) -> Row:
    """Set these `configs` of a topic, and leave the others alone. Null removes a config."""
    topic, configs = fields.required(asked, "topic"), _configs(asked)
    if not configs:
        raise InvalidInput("name at least one config")
    _log.info("console: %s changes the configs %r of the topic %r", asked["visitor"], list(configs), topic)
    with connect(cluster, CHANGE_MS) as link:
        positions.partitions_of(link, topic)
        change_topic(link, topic, configs)
    return {"changed": list(configs)}


def delete_topic(cluster: Cluster, asked: Row) -> Row:
    """Delete a topic with all its records. The visitor must have typed its name again, as the `confirmation`."""
    topic = fields.required(asked, "topic")
    if fields.text(asked, "confirmation") != topic:
        raise InvalidInput(f"nothing was deleted: to confirm, type the name {topic}")
    with connect(cluster, CHANGE_MS) as link:
        if of_topic(link, topic).is_internal:
            raise InvalidInput(f"the console does not delete {topic}, because the cluster keeps its own state there")
        _log.info("console: %s deletes the topic %r", asked["visitor"], topic)
        topics.delete_topics(link, [topic]).check()
    return {"deleted": topic}


def reset_group(cluster: Cluster, asked: Row) -> Row:
    """Move a group without members `to` a position in a topic, or in one `partition`. With `dry_run`, only return the offsets.

    `later` is "keep" or "again". It and `same_ids` are the options of `tautolog group reset`. `previewed` has the
    `offsets` of a dry run, and the reset then goes to exactly those, or is refused.
    """
    group, topic = fields.required(asked, "group"), fields.required(asked, "topic")
    position = groups.parse_target(fields.text(asked, "to"), "the position")
    partition = fields.optional_number(asked, "partition")
    later = fields.text(asked, "later")
    if later not in {"", "keep", "again"}:
        raise InvalidInput("later must be keep or again")
    choices = intents.Choices(later == "again" if later else None, fields.flag(asked, "same_ids"))
    dry_run = fields.flag(asked, "dry_run")
    previewed = _previewed(asked, topic)
    if not dry_run:
        _log.info("console: %s resets the group %r in %r to %r", asked["visitor"], group, topic, asked["to"])
    with connect(cluster, CHANGE_MS) as link:
        wanted = positions.partitions_of(link, topic, () if partition is None else (partition,))
        identity = places.identity_of_topic(link, topic)
        if previewed is not None:
            if not previewed.keys() <= set(wanted):
                raise InvalidInput("the preview has other partitions, so nothing was changed: preview the reset again")
            if any(row.get("identity") != identity for row in asked["previewed"]):
                raise Failed(f"{topic} was created again, so nothing was changed: preview the reset again")
            wanted = list(previewed)
        changes, effects, outcomes, warning = groups.reset(
            link, group, wanted, position, dry_run=dry_run, choices=choices, previewed=previewed
        )
    outcomes.check(None if dry_run else lambda _: "the other offsets were reset")
    rows = [
        {"topic": topic, "partition": at[1], "identity": identity}
        | changes[at]._asdict()
        | effects.get(at, groups.Effect(0, 0))._asdict()
        for at in wanted
        if at in changes
    ]
    return {"group": group, "dry_run": dry_run, "offsets": rows, "warning": warning}


def _previewed(asked: Row, topic: str) -> dict[TopicPartition, groups.OffsetChange] | None:
    rows = asked.get("previewed")
    if rows is None:
        return None
    if not isinstance(rows, list) or not rows or not all(isinstance(row, dict) for row in rows):
        raise InvalidInput("previewed must have the offsets of a dry run")
    return {
        (topic, fields.number(row.get("partition"), "a previewed partition")): groups.OffsetChange(
            fields.optional_number(row, "before"),
            fields.number(row.get("after"), "a previewed offset"),
            fields.number(row.get("end"), "a previewed end"),
            fields.number(row.get("finished"), "a previewed number of finished records"),
        )
        for row in rows
    }


CHANGES: Final[dict[str, Callable[[Cluster, Row], Row]]] = {
    "redrive": letters.redrive,
    "discard": letters.discard,
    "send": send,
    "create-topic": create_topic,
    "alter-topic": alter_topic,
    "delete-topic": delete_topic,
    "reset-group": reset_group,
    "keys": keys.waiting,
    "retry-key": keys.retry,
    "give-up-key": keys.give_up,
}


def _configs(asked: Row) -> dict[str, str | None]:
    """A duration or a size may have a unit, as on the command line."""
    given = asked.get("configs", {})
    if not isinstance(given, dict) or not all(isinstance(value, str | None) for value in given.values()):
        raise InvalidInput("configs must be an object whose values are texts or null")
    try:
        return {
            fields.required({"name of a config": name}, "name of a config"): (
                None if value is None else values.config(name, fields.text(given, name))
            )
            for name, value in given.items()
        }
    except ValueError as error:
        raise InvalidInput(str(error)) from None
