"""The problems that only a node itself can see, such as a full disk. `cluster health`, the console and the metrics show them.

A part of the broker gives `Problems.watch` a function that returns its problems of this moment. Nothing is stored, so a problem cannot
outlive its cause.

A client gets them as the value of the broker config `tautolog.problems`, which DescribeConfigs returns only to a request that names it.
So other clients see Kafka's answers, and a broker that does not know the name leaves it out.

The value is a JSON list with `severity`, `kind`, `text`, `advice` and `partitions`. Describe on the cluster is enough to read it.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from tautolog.common.text import count
from tautolog.protocol.topic_partition import TopicPartition

CONFIG: Final = "tautolog.problems"
SPLIT: Final = "other-quorum"
"""The kind for a cluster with several quorums. While it lasts, the advice for other problems can destroy records."""
FILE_MISSING: Final = "file-missing"
"""The kind for files that somebody has removed, and that a restart of the node would lose."""
STOP_THE_JOB: Final = "Stop the job that removes files from the data directory, and reduce the retention instead."
SEVERITIES: Final = {
    "disk-full": "error",
    "disk-stalled": "error",
    "reads-stalled": "error",
    "disk-failing": "error",
    "log-not-open": "error",
    "damaged-segment": "error",
    FILE_MISSING: "error",
    "segment-removed": "warning",
    "records-set-aside": "error",
    "unacknowledged-set-aside": "warning",
    "replicas-differ": "error",
    "replicas-may-differ": "error",
    "replicas-not-compared": "unknown",
    "replica-lost": "error",
    "records-lost": "error",
    "records-maybe-lost": "warning",
    "config-forgotten": "warning",
    "clock-differs": "error",
    "clock-unconfirmed": "warning",
    "date-unconfirmed": "warning",
    "release-too-old": "error",
    "other-founding": "error",
    "duplicate-node-id": "error",
    "metadata-conflict": "error",
    SPLIT: "error",
    "metadata-lost": "error",
    "certificate-not-loaded": "warning",
    "certificate-unusable": "error",
    "certificate-expires": "warning",
    "certificate-expired": "error",
    "internal-topic-waits": "error",
    "few-replicas": "warning",
    "old-min-insync": "warning",
    "removals-wait": "warning",
    "removals-paused": "warning",
    "remote-storage-down": "error",
    "remote-data-missing": "error",
    "remote-storage-read-only": "error",
    "remote-storage-not-shared": "error",
    "remote-foreign-segments": "warning",
    "remote-backlog": "warning",
    "remote-backlog-full": "error",
}
"""Each kind is an "error", "unknown" or a "warning". Only warnings pass health. The runbook has the remedies."""
OF_CERTIFICATES: Final = frozenset(kind for kind in SEVERITIES if kind.startswith("certificate-"))
NOT_LOADED: Final = "certificate-not-loaded"
"""The kind for TLS files that would stop the node's next start."""
RELAYED: Final = "reports that node"
"""These words and a node id begin the text of a problem that a broker reports for another node."""
SET_ASIDE: Final = {True: "records-set-aside", False: "unacknowledged-set-aside"}
"""The kinds for records that are set aside, by whether they may have been acknowledged."""
LOST: Final = {True: "records-lost", False: "records-maybe-lost"}
"""The kinds for a partition that has continued without its most complete replica, by whether the loss is certain."""
MOST_CHARACTERS: Final = 2**15 - 1
"""The longest string of Kafka's protocol."""
MOST_PARTITIONS: Final = 1000


class OwnProblem(NamedTuple):
    """One problem of this node. `text` follows the words "broker N", and `advice` says what to do. Both are one short line."""

    kind: str
    text: str
    advice: str
    partitions: Sequence[TopicPartition] = ()


def named(partitions: Sequence[TopicPartition]) -> str:
    """Return the words for these partitions in the text of a problem."""
    topic, index = partitions[0]
    return f"{topic}:{index}" + (f" and {count(len(partitions) - 1, 'more partition')}" if partitions[1:] else "")


def deletion(partition: TopicPartition, before: int) -> str:
    """Return the command that gives up the records of a partition before an offset."""
    return f"tautolog topic delete-records {partition[0]} --partition {partition[1]} --before {before}"


class Problems:
    """The sources of the problems of one node."""

    def __init__(self) -> None:
        self._sources: list[Callable[[], Iterable[OwnProblem]]] = []

    def watch(self, source: Callable[[], Iterable[OwnProblem]]) -> None:
        """Add a source. It runs in each health check, so it must be quick, and must neither use the disk nor change anything."""
        self._sources.append(source)

    def now(self) -> list[OwnProblem]:
        """Return the problems of this moment."""
        return [problem for source in self._sources for problem in source()]

    def as_json(self) -> str:
        """Return the value of `CONFIG`. If it would be too long, it names fewer partitions, and then fewer problems of each kind."""
        by_kind: dict[str, list[OwnProblem]] = {}
        for problem in self.now():
            by_kind.setdefault(problem.kind, []).append(problem)
        most = MOST_PARTITIONS
        while True:
            found = [
                problem._asdict() | {"severity": SEVERITIES[kind], "partitions": list(problem.partitions[:most])}
                for kind, problems in by_kind.items()
                for problem in problems[:most]
            ]
            text = json.dumps(found, separators=(",", ":"))
            if len(text) <= MOST_CHARACTERS or most == 1:
                return text
            most //= 2
