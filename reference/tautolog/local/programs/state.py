"""What the supervisor tells the process of a test about a program. It imports little, because that process needs it."""

from __future__ import annotations

from collections import Counter
from typing import Any, Final, Literal

import attrs

TRACE: Final = "TAUTOLOG_TRACE_CONNECTS"
"""The variable of a program that asks for the tracing of its `connect` calls, unless it is 0."""
PairStep = Literal["none", "stopping", "starting", "tried"]
"""The old process still runs, or the new one has not yet tried to reach the party that is away, or it has."""


@attrs.frozen
class Skip:
    """A run had no committed offset in a partition, and began at its `end`, although an earlier reader had begun at `first`."""

    run: str
    topic: str
    partition: int
    first: int
    end: int
    has_group: bool = True
    """Whether a commit would have prevented it."""


@attrs.frozen
class Consumer:
    """A living process of a command that reads from Kafka."""

    name: str
    has_fetched: bool = False
    errors: int = 0
    """How many errors it has outlived."""
    is_silent: bool = False
    """Whether it has committed nothing since the end of the last of them, although its command commits."""
    has_left: bool = False
    """Whether it has left its group, and has not joined again."""
    commit_s: int = 0
    """After so long without a commit, it is clear that no timer will send one."""
    refusals: int = 0
    """How many of its `errors` are commits that Kafka has refused after a fault of the processes."""


@attrs.frozen
class AbandonedMember:
    """A member for which its `group` waits in a rebalance, and which has sent nothing since the time `heard_at`."""

    group: str
    heard_at: float


@attrs.frozen(kw_only=True)
class CommandState:
    """One command of a program, with all its instances."""

    seen: list[str] = attrs.field(factory=list)
    """The moments that it has had."""
    usual_topics: list[str] = attrs.field(factory=list)
    """The topics that it has written before the first error."""
    requests: dict[str, int] = attrs.field(factory=dict)
    """How many requests the command has sent to each dependency since faults were last armed."""
    refusable: dict[str, int] = attrs.field(factory=dict)
    """How often in that time a dependency could have responded with an error that the test knows."""
    used_dependencies: list[str] = attrs.field(factory=list)
    """The dependencies to which it has ever sent a request after its start was over."""
    may_commit: bool = False
    """Whether it has committed, or is a member of a group."""
    commits_offsets: bool = True
    """False if it has committed only in transactions, or as a member of a share group."""
    commit_interval_s: float = 0.0
    uncommitted: list[tuple[str, int]] = attrs.field(factory=list)
    """The partitions that it reads as a member of a group, and in which it has never committed."""
    has_fetched: bool = False
    starts_at_end: bool = False
    """Whether the command seems to have `auto.offset.reset=latest`."""
    may_start_at_end: bool = False
    """Whether its fetches leave that open, because its partitions were empty."""
    is_starting: bool = False
    """Whether none of its instances has shown that it is up."""
    failures: int = 0
    """How often each instance has at least ended by itself, since the last commit, fault, or clean exit after a fetch."""
    unused: int = 0
    """How many instances have never had a connection to Kafka beside the others."""


@attrs.frozen(kw_only=True)
class ProgramState:
    """A program, and its faults."""

    commands: dict[str, CommandState] = attrs.field(factory=dict)
    instances: int = 1
    armed: int = 0
    """How many faults wait for their moments."""
    striking: bool = False
    """Whether a fault has begun, and is not over."""
    pair_step: PairStep = "none"
    struck: list[str] = attrs.field(factory=list)
    """The faults that are over, of those that were last armed."""
    topics_after_error: list[str] = attrs.field(factory=list)
    """The topics that it has written since then, and never before its first error."""
    rejected_topics: list[str] = attrs.field(factory=list)
    """The topics in which a repeated error has rejected a dead letter."""
    with_lasting_errors: list[str] = attrs.field(factory=list)
    """The dependencies that have got a request whose error response can last."""
    reads: list[tuple[str, int, int]] = attrs.field(factory=list)
    """Each topic and partition that it has fetched, and the offset at which the present reader has begun."""
    starts_at_end: bool = False
    """Whether the program seems to have `auto.offset.reset=latest`."""
    skips: list[Skip] = attrs.field(factory=list)
    consumers: list[Consumer] = attrs.field(factory=list)
    abandoned: list[AbandonedMember] = attrs.field(factory=list)

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> ProgramState:
        """Read what `attrs.asdict` has made of a state."""
        commands = {
            name: CommandState(**command | {"uncommitted": list(map(tuple, command["uncommitted"]))})
            for name, command in fields["commands"].items()
        }
        parts: dict[str, Any] = {
            "commands": commands,
            "reads": list(map(tuple, fields["reads"])),
            "skips": [Skip(**skip) for skip in fields["skips"]],
            "consumers": [Consumer(**consumer) for consumer in fields["consumers"]],
            "abandoned": [AbandonedMember(**member) for member in fields["abandoned"]],
        }
        return cls(**fields | parts)

    @property
    def seen(self) -> set[str]:
        """The moments that any command has had."""
        return {moment for command in self.commands.values() for moment in command.seen}

    @property
    def usual_topics(self) -> list[str]:
        """The topics that any command has written before the first error."""
        return sorted({topic for command in self.commands.values() for topic in command.usual_topics})

    @property
    def requests(self) -> dict[str, int]:
        """The requests of all commands to each dependency."""
        total: Counter[str] = Counter()
        for command in self.commands.values():
            total.update(command.requests)
        return dict(total)

    @property
    def exits(self) -> list[tuple[str, int]]:
        """Each command with its `failures`."""
        return [(name, command.failures) for name, command in self.commands.items()]
