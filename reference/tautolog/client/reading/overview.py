"""Reads a whole cluster again and again, and computes rates. `tautolog top` and the console show the result.

Kafka's protocol has no rates. The rate of a topic is the growth of its end offsets between two readings, and the rate of a group is
the growth of its committed offsets. The protocol also names no clients, except the members of groups. The requests and bytes of all
clients come from the metrics of Tautolog's brokers. An unknown number is None.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPException
from typing import Any, Final, TypeVar

import attrs
from prometheus_client.parser import text_string_to_metric_families

from tautolog.client.cluster import Cluster
from tautolog.client.link import Link, connect
from tautolog.client.protocol import EARLIEST, LATEST
from tautolog.client.reading import groups, partitions
from tautolog.client.reading.partitions import NOBODY, View
from tautolog.common.text import count
from tautolog.protocol.topic_partition import TopicPartition

Row = dict[str, Any]
Key = TypeVar("Key", bound=Hashable)

METRICS_SECONDS: Final = 2.0
CLIENT_METRICS: Final = ("requests", "bytes_in", "bytes_out")


@attrs.frozen
class Overview:
    """One reading, as JSON data. `summary` has the brokers, topics, groups and clients. The next two have details, by name.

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
        listed, error = groups.listed(link, up)
        found = [groups.read(link, group) for group in listed]
        committed = {
            (group.name, *topic_partition): offset
            for group in found
            for topic_partition, offset in group.offsets.items()
        }
        reading = self._committed.of(committed, time.monotonic())
        leaders = {partition.topic_partition: partition.leader for partition in view.partitions}
        ends = partitions.offsets(link, leaders, LATEST)
        writing = self._written.of(ends, time.monotonic())
        starts = {topic_partition: 0 for topic_partition, end in ends.items() if end == 0}
        starts |= partitions.offsets(
            link, {topic_partition: leaders[topic_partition] for topic_partition, end in ends.items() if end}, EARLIEST
        )
        sizes = partitions.sizes(link, up)
        by_topic = _partitions(view, starts, ends, writing, sizes, partitions.remote_sizes(link, up))
        documents = {group.name: group.document(ends) for group in found}
        for name, document in documents.items():
            for row in document["partitions"]:
                row["rate"] = reading.get((name, row["topic"], row["partition"]))
        brokers = view.nodes()
        for row in brokers:
            row["bytes"] = sum(sizes[row["broker"]].values()) if row["broker"] in sizes else None
            row["rate"] = total(
                rate for topic_partition, rate in writing.items() if leaders[topic_partition] == row["broker"]
            )
        gaps = ["some groups may be missing, because a broker did not list them"] if error else []
        summary = {
            "time": round(1000 * time.time()),
            "cluster_id": view.cluster_id,
            "brokers": brokers,
            "topics": [_topic(name, rows) for name, rows in by_topic.items()],
            "groups": [_group(document) for document in documents.values()],
            "clients": self._clients(documents.values(), gaps),
            "problems": _problems(view, brokers) + gaps,
        }
        return Overview(summary | added, by_topic, documents, gaps)

    def _clients(self, documents: Iterable[Row], problems: list[str]) -> list[Row]:
        """The rates of each client id, the busiest first. `rate` counts the records that it commits as a member of groups."""
        clients: defaultdict[str, Row] = defaultdict(lambda: dict.fromkeys(("rate", *CLIENT_METRICS)))
        for group in documents:
            of_member = {member["member"]: clients[member["client"]] for member in group["members"]}
            for row in group["partitions"] if group["type"] != "share" else ():  # its members share partitions
                if client := of_member.get(row["member"]):
                    client["rate"] = total([client["rate"], row["rate"]])
        counters: dict[tuple[str, int, str, str], float] = {}
        for host, port in self._metrics:
            try:
                counters |= {(host, port, *key): value for key, value in _client_counters(host, port).items()}
            except (OSError, HTTPException, ValueError):
                problems.append(f"the metrics at {host}:{port} cannot be read")
        for (_, _, name, field), rate in self._requested.of(counters, time.monotonic()).items():
            clients[name][field] = total([clients[name][field], rate])
        rows = [{"client": name, **row} for name, row in sorted(clients.items())]
        return sorted(rows, key=lambda row: (-(row["bytes_in"] or 0) - (row["bytes_out"] or 0), -(row["rate"] or 0)))


def total(numbers: Iterable[float | None]) -> float | None:
    """The sum of the known numbers, or None if none is known."""
    known = [number for number in numbers if number is not None]
    return sum(known) if known else None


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
        by_topic.setdefault(partition.topic, []).append(
            {
                "partition": partition.index,
                "leader": partition.leader,
                "replicas": partition.replicas,
                "in_sync": partition.in_sync,
                "healthy": partition.healthy,
                "start": start,
                "end": end,
                "records": None if start is None or end is None else max(0, end - start),
                "bytes": sizes.get(partition.leader, {}).get(topic_partition),
                "remote_bytes": remote_sizes.get(topic_partition),
                "rate": rates.get(topic_partition),
            }
        )
    return by_topic


def _topic(name: str, rows: list[Row]) -> Row:
    return {
        "topic": name,
        "partitions": len(rows),
        "replicas": len(rows[0]["replicas"]),
        "offline": sum(row["leader"] < 0 for row in rows),
        "unhealthy": sum(not row["healthy"] for row in rows),
        **{field: total(row[field] for row in rows) for field in ("records", "bytes", "remote_bytes", "rate")},
    }


def _group(document: Row) -> Row:
    rows = document["partitions"]
    return {
        **{field: document[field] for field in ("group", "type", "state")},
        "members": len(document["members"]),
        "topics": sorted({row["topic"] for row in rows}),
        **{field: total(row[field] for row in rows) for field in ("lag", "rate")},
    }


def _problems(view: View, brokers: list[Row]) -> list[str]:
    found = [f"broker {row['broker']} is down" for row in brokers if row["state"] == "down"]
    if view.controller == NOBODY:
        found.append("there is no active controller")
    if offline := sum(partition.leader < 0 for partition in view.partitions):
        found.append(f"{count(offline, 'partition')} without a leader")
    if behind := sum(partition.leader >= 0 and not partition.healthy for partition in view.partitions):
        found.append(count(behind, "under-replicated partition"))
    return found
