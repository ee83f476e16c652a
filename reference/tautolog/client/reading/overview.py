"""Reads a whole cluster again and again, and computes rates. `tautolog top` and the console show the result.

Kafka's protocol has no rates. The rate of a topic is the growth of its end offsets between two readings, and the rate of a group is
the growth of its committed offsets. The protocol also names no clients, except the members of groups. The requests and bytes of all
clients come from the metrics of Tautolog's brokers. An unknown number is None, and so is a total with an unknown
part (`totals.py`).
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPException
from itertools import chain
from typing import Any, Final, TypeVar

import attrs
from prometheus_client.parser import text_string_to_metric_families

from tautolog.client.cluster import Cluster, is_temporary
from tautolog.client.link import Link, connect
from tautolog.client.protocol import EARLIEST, LATEST
from tautolog.client.reading import groups, partitions
from tautolog.client.reading.partitions import NOBODY, Condition, View
from tautolog.client.reading.totals import Row, joined, lower_bound, totals
from tautolog.common.text import count
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.topic_partition import TopicPartition, by_topic_name

Key = TypeVar("Key", bound=Hashable)

METRICS_SECONDS: Final = 2.0
CLIENT_METRICS: Final = ("requests", "bytes_in", "bytes_out")


@attrs.frozen
class Overview:
    """One reading, as JSON data. `summary` has the brokers, topics, groups and clients, and their `totals`.

    `partitions` and `groups` have details, by name.
    `gaps` are those problems in the summary that are about the reading, and not about the cluster.
    """

    summary: Row
    partitions: dict[str, list[Row]]
    groups: dict[str, Row]
    gaps: list[str]


class Rates:
    """Turns counters into rates. A counter that is new or has decreased has no rate.

    >>> rates = Rates()
    >>> rates.of({"a": 10, "b": 10}, 1.0), rates.of({"a": 16, "b": 2, "c": 9}, 3.0)
    ({}, {'a': 3.0})
    """

    def __init__(self) -> None:
        self._counters: Mapping[Any, float] = {}
        self._seconds = 0.0

    def of(self, counters: Mapping[Key, float], seconds: float) -> dict[Key, float]:
        """Return the growth in a second since the last call."""
        before, passed = self._counters, max(seconds - self._seconds, 1e-6)
        self._counters, self._seconds = counters, seconds
        return {key: (now - before[key]) / passed for key, now in counters.items() if before.get(key, now + 1) <= now}


class OverviewReader:
    """Reads one cluster. `metrics` are the addresses of `serve --metrics`."""

    def __init__(self, cluster: Cluster, metrics: Sequence[tuple[str, int]] = ()) -> None:
        self._cluster = cluster
        self._metrics = metrics
        self._stack = ExitStack()
        self._link: Link | None = None
        self._written, self._committed, self._requested = Rates(), Rates(), Rates()
        self._groups: list[groups.Group] = []

    def read(self, more: Callable[[Link, View], Row] | None = None) -> Overview:
        """Read the cluster, and add the result of `more` to the summary.

        Raises `Failed` if no broker answers. The next call then connects again.
        """
        try:
            self._link = self._link or self._stack.enter_context(connect(self._cluster))
            return self._read(self._link, more)
        except Exception:
            self.close()
            raise

    def close(self) -> None:
        self._link = None
        self._stack.close()

    def _read(self, link: Link, more: Callable[[Link, View], Row] | None) -> Overview:
        view = partitions.look(link)
        added = {} if more is None else more(link, view)
        up = view.running
        leaders = {partition.topic_partition: partition.leader for partition in view.partitions}
        found, lacks_groups = self._read_groups(link, leaders, up)
        committed = {
            (group.name, *topic_partition): offset
            for group in found
            for topic_partition, offset in group.offsets.items()
        }
        reading = self._committed.of(committed, time.monotonic())
        ends = partitions.offsets(link, leaders, LATEST)
        writing = self._written.of(ends, time.monotonic())
        starts = {topic_partition: 0 for topic_partition, end in ends.items() if end == 0}
        starts |= partitions.offsets(
            link, {topic_partition: leaders[topic_partition] for topic_partition, end in ends.items() if end}, EARLIEST
        )
        sizes = partitions.sizes(link, up)
        by_topic = _partitions(view, starts, ends, writing, sizes, partitions.remote_sizes(link, up))
        documents = {group.name: _group_details(group, starts, ends, reading) for group in found}
        brokers = _brokers(view, by_topic, sizes)
        gaps = view.gaps()
        if lacks_groups:
            gaps.append("some groups may be missing or unknown, because their coordinator is not responding")
        summary = {
            "time": round(1000 * time.time()),
            "cluster_id": view.cluster_id,
            "brokers": brokers,
            "topics": [_topic(name, rows) for name, rows in by_topic.items()],
            "groups": [_group(group, documents[group.name]["partitions"]) for group in found],
            "clients": self._clients(documents.values(), gaps, lacks_groups=lacks_groups),
            "totals": _cluster(brokers, by_topic, documents, lacks_groups=lacks_groups),
            "problems": _problems(view, brokers) + gaps,
        }
        return Overview(summary | added, by_topic, documents, gaps)

    def _read_groups(
        self, link: Link, leaders: dict[TopicPartition, int], up: list[int]
    ) -> tuple[list[groups.Group], bool]:
        """Return the groups, and whether some may be missing or unread. None vanishes with its coordinator."""
        listed, error = groups.listed(link, up)
        by_name = {group.name: groups.read(link, group) for group in listed}
        by_topic = by_topic_name(leaders)
        for group in by_name.values():
            group.learn_partitions(by_topic)
        is_incomplete = bool(error) or groups.lacks_coordinator(leaders, up)
        for before in self._groups:
            if is_incomplete and before.name not in by_name:
                by_name[before.name] = groups.Group(
                    before.name,
                    NOBODY,
                    before.type,
                    "Unknown",
                    unread=set(before.partitions()),
                    error=ErrorCode.COORDINATOR_NOT_AVAILABLE,
                )
        self._groups = [by_name[name] for name in sorted(by_name)]
        return self._groups, is_incomplete or any(is_temporary(group.error) for group in self._groups)

    def _clients(self, documents: Iterable[Row], gaps: list[str], *, lacks_groups: bool) -> list[Row]:
        """The rates of each client id, the busiest first. `rate` counts the records that it commits as a member of groups."""
        owned: dict[str, list[Row]] = {}
        for group in documents:
            of_member = {member["member"]: owned.setdefault(member["client"], []) for member in group["members"]}
            if group["type"] == "share":  # its members share partitions
                continue
            for row in group["partitions"]:
                if row["member"] in of_member:
                    of_member[row["member"]].append(row)
        counters: dict[tuple[str, int, str, str], float] = {}
        lacks_metrics = False
        for host, port in self._metrics:
            try:
                counters |= {(host, port, *key): value for key, value in _client_counters(host, port).items()}
            except (OSError, HTTPException, ValueError):
                gaps.append(f"the metrics at {host}:{port} cannot be read")
                lacks_metrics = True
        requested: defaultdict[str, defaultdict[tuple[str, int], Row]] = defaultdict(
            lambda: defaultdict(lambda: dict.fromkeys(CLIENT_METRICS))
        )
        for (host, port, name, field), rate in self._requested.of(counters, time.monotonic()).items():
            requested[name][host, port][field] = rate
        rows = [
            joined(
                {"client": name},
                totals(owned.get(name, []), ["rate"], lacks_rows=lacks_groups or not owned.get(name)),
                totals(requested[name].values(), CLIENT_METRICS, lacks_rows=lacks_metrics or not requested[name]),
            )
            for name in sorted({*owned, *requested})
        ]
        return sorted(
            rows,
            key=lambda row: (-lower_bound(row, "bytes_in") - lower_bound(row, "bytes_out"), -lower_bound(row, "rate")),
        )


def _client_counters(host: str, port: int) -> dict[tuple[str, str], float]:
    with closing(HTTPConnection(host or "localhost", port, timeout=METRICS_SECONDS)) as connection:
        connection.request("GET", "/metrics/clients")
        families = {one.name: one for one in text_string_to_metric_families(connection.getresponse().read().decode())}
    if "tautolog_client_requests" not in families:
        raise ValueError("these are not a broker's metrics")
    return {
        (sample.labels["client_id"], field): sample.value
        for field in CLIENT_METRICS
        for sample in families[f"tautolog_client_{field}"].samples
    }


def _partitions(
    view: View,
    starts: dict[TopicPartition, int],
    ends: dict[TopicPartition, int],
    rates: dict[TopicPartition, float],
    sizes: dict[int, dict[TopicPartition, int]],
    remote_sizes: dict[TopicPartition, int],
) -> dict[str, list[Row]]:
    by_topic: dict[str, list[Row]] = {}
    for partition in view.partitions:
        topic_partition = partition.topic_partition
        start, end = starts.get(topic_partition), ends.get(topic_partition)
        condition = view.condition(partition)
        is_known = condition is not Condition.UNKNOWN
        by_topic.setdefault(partition.topic, []).append(
            {
                "partition": partition.index,
                "leader": partition.leader,
                "replicas": partition.replicas,
                "in_sync": partition.in_sync,
                "state": condition.value,
                "offline": condition is Condition.OFFLINE if is_known else None,
                "under_replicated": condition is Condition.UNDER_REPLICATED if is_known else None,
                "unhealthy": condition is not Condition.IN_SYNC if is_known else None,
                "start": start,
                "end": end,
                "records": None if start is None or end is None else max(0, end - start),
                "bytes": sizes.get(partition.leader, {}).get(topic_partition),
                "remote_bytes": remote_sizes.get(topic_partition),
                "rate": rates.get(topic_partition),
            }
        )
    return by_topic


def _brokers(view: View, by_topic: dict[str, list[Row]], sizes: dict[int, dict[TopicPartition, int]]) -> list[Row]:
    led: defaultdict[int, list[Row]] = defaultdict(list)
    for row in chain.from_iterable(by_topic.values()):
        led[row["leader"]].append(row)
    brokers = view.nodes()
    for row in brokers:
        row["bytes"] = sum(sizes[row["broker"]].values()) if row["broker"] in sizes else None
        row.update(totals(led[row["broker"]], ["rate"]))
        if view.controller == NOBODY:
            row["leads"] = row["in_sync"] = None
    return brokers


def _topic(name: str, rows: list[Row]) -> Row:
    states = {row["state"] for row in rows}
    remote_sizes = [row["remote_bytes"] for row in rows if row["remote_bytes"] is not None]
    return {
        "topic": name,
        "state": next(condition.value for condition in Condition if condition in states),
        "partitions": len(rows),
        "replicas": len(rows[0]["replicas"]),
        "remote_bytes": sum(remote_sizes) if remote_sizes else None,
        **totals(rows, ("offline", "unhealthy", "records", "bytes", "rate")),
    }


def _group_details(
    group: groups.Group,
    starts: dict[TopicPartition, int],
    ends: dict[TopicPartition, int],
    rates: dict[tuple[str, str, int], float],
) -> Row:
    document = group.document(starts, ends)
    for row in document["partitions"]:
        partition = row["topic"], row["partition"]
        row["has_no_commit"] = row["committed"] is None and not group.error and partition not in group.unread
        row["rate"] = 0.0 if row["has_no_commit"] else rates.get((group.name, *partition))
    return document | {"is_unread": bool(group.error)}


def _group(group: groups.Group, rows: list[Row]) -> Row:
    return {
        "group": group.name,
        "type": group.type,
        "state": group.state,
        "members": None if group.error else len(group.members),
        "topics": sorted({row["topic"] for row in rows}),
        **totals(rows, ("lag", "rate"), lacks_rows=bool(group.error) or not rows),
    }


def _cluster(
    brokers: list[Row], by_topic: dict[str, list[Row]], documents: dict[str, Row], *, lacks_groups: bool
) -> Row:
    """The totals of the cluster. `rate` leaves out the internal topics."""
    of_users = [row for name, rows in by_topic.items() if not name.startswith("__") for row in rows]
    read = [row for document in documents.values() for row in document["partitions"]]
    has_unread = any(document["is_unread"] for document in documents.values())
    storing = [row for row in brokers if row["replicas"] or row["address"]]  # a dedicated controller tells no size
    return joined(
        {"partitions": sum(map(len, by_topic.values()))},
        totals([*chain.from_iterable(by_topic.values())], ("offline", "under_replicated")),
        totals(storing, ["bytes"]),
        totals(of_users, ["rate"]),
        totals([{"groups": len(documents)}], ["groups"], lacks_rows=lacks_groups),
        totals(read, ["lag"], lacks_rows=lacks_groups or has_unread),
    )


def _problems(view: View, brokers: list[Row]) -> list[str]:
    found = [f"broker {row['broker']} is down" for row in brokers if row["state"] == "down"]
    if view.controller == NOBODY:
        found.append("there is no active controller")
    if offline := sum(partition.leader < 0 for partition in view.partitions):
        found.append(f"{count(offline, 'partition')} without a leader")
    if behind := sum(partition.leader >= 0 and not partition.healthy for partition in view.partitions):
        found.append(count(behind, "under-replicated partition"))
    return found
