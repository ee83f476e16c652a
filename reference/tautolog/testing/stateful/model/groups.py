"""The committed offsets of each group, and the members that own its partitions.

A *generation* is that of the classic protocol, or the member epoch of the consumer protocol (KIP-848). In both, a member gets the
partition of another member only in a higher generation.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection
from math import inf
from typing import NamedTuple

import attrs

from tautolog.protocol.topic_partition import TopicPartition
from tautolog.testing.stateful.checks.history import key_of
from tautolog.testing.stateful.model.faults import FaultsModel
from tautolog.testing.stateful.model.generations import Generations
from tautolog.testing.stateful.model.records import RecordsModel
from tautolog.testing.stateful.model.transactions import Transaction
from tautolog.testing.stateful.model.violations import Suspicion, Violation, Violations
from tautolog.testing.stateful.results import Status


@attrs.define(eq=False)
class Owner:
    """A member that was assigned a partition, as the member itself sees it. Its times are moments of the model."""

    client: str
    group: str
    place: TopicPartition
    generation: int
    started: int
    """When the process of the member started."""
    assigned: int
    has_revoked: bool = False
    instance_id: str | None = None
    """A static member takes the partitions of its predecessor over in the same generation."""


class Claim(NamedTuple):
    """An ownership in one generation, with the ids that a commit carries."""

    owner: Owner
    member_id: str
    generation: int


@attrs.define(eq=False)
class Commit:
    """A commit of one offset. Its times are moments of the model, and `inf` means not yet."""

    offset: int | None
    began: float
    confirmed: float = inf
    ended: float = inf
    """The moment from which no attempt of this commit can reach a broker."""
    owner: Owner | None = None
    successor: Owner | None = None
    """A member that had taken the partition over before this commit began."""
    transaction: Transaction | None = None
    in_log_at: float = 0
    """The last moment at which the log is known to have reached the offset."""
    sent_ms: int = 0

    pending_since: float = inf
    """The moment at which the coordinator acknowledged it as a part of its transaction."""
    was_bypassed: bool = False
    """Whether a client got an older offset after that. This is right only if the transaction aborts."""

    def is_known_before(self, moment: int) -> bool:
        """Whether a client had seen it take effect, or another part of its transaction."""
        whole = self.transaction
        return self.confirmed < moment or (whole is not None and whole.may_commit and whole.visible_since < moment)


@attrs.define
class GroupPartition:
    """One partition in one group."""

    commits: list[Commit] = attrs.field(factory=lambda: [Commit(None, 0, 0, 0)])
    owners: list[Owner] = attrs.field(factory=list)
    by_generation: dict[int, Owner] = attrs.field(factory=dict)
    jumps: list[tuple[range, Violation]] = attrs.field(factory=list)
    """The offsets that a wrong committed offset has skipped or repeated."""


class GroupsModel:
    """All groups of a run."""

    def __init__(
        self,
        violations: Violations,
        moment: Callable[[], int],
        now_ms: Callable[[], int],
        records: RecordsModel,
        faults: FaultsModel,
    ) -> None:
        self.topics_with_expired_offsets: set[str] = set()
        self._occupied_ms: dict[str, int] = {}
        """The last time at which each group has certainly had a member."""
        self._expirable_until: dict[str, int] = {}
        """The last moment at which each group may have been empty for the retention of its offsets."""
        self._common_topics: dict[str, set[str]] = {}
        """The topics to which all members that each group has ever had were subscribed."""
        self._now_ms, self._faults = now_ms, faults
        self.progress: dict[tuple[str, TopicPartition], GroupPartition] = defaultdict(GroupPartition)
        self._generations: dict[str, Generations] = defaultdict(Generations)
        self._protocols: dict[str, str] = {}
        self._claims: dict[str, dict[tuple[str, int], list[Claim]]] = defaultdict(lambda: defaultdict(list))
        """By group, and by member id and generation."""
        self._epochs: dict[str, int] = {}
        """By member id."""
        self._overtaken: dict[int, list[tuple[Owner, Claim]]] = defaultdict(list)
        """By the start of a member: what it had not revoked yet when another member got it in a higher generation."""
        self._violations, self._moment, self._records = violations, moment, records

    # members

    def has_comparable_generations(self, group: str) -> bool:
        return self._generations[group].are_comparable

    def joins(self, group: str, protocol: str, topics: Collection[str]) -> None:
        """A new member asks to join. A group that changes its protocol may count in another way."""
        self._common_topics.setdefault(group, set(topics)).intersection_update(topics)
        if self._protocols.setdefault(group, protocol) != protocol:
            self._generations[group].are_comparable = False

    def names(self) -> list[str]:
        """The groups that have had a partition."""
        return list(dict.fromkeys(name for name, _ in self.progress))

    def session_renewed(
        self, group: str, member: int, sent_ms: int, session_ms: int, *, is_current: bool = False
    ) -> None:
        """A coordinator has accepted a request of the member that has started at the moment `member`.

        A stale coordinator proves nothing about the group. `is_current` rules that out, even before a fault is healed.
        """
        self._generations[group].confirmed(member, sent_ms + session_ms, self._now_ms())
        if is_current or self._faults.no_broker_is_stale:
            self._note_absence(group)
            self._occupied_ms[group] = max(sent_ms, self._occupied_ms.get(group, 0))

    def left(self, group: str, member: int) -> None:
        """A member asks to leave, or is told that the group does not know it."""
        self._generations[group].left(member)

    def entered_generation(self, group: str, member: int, generation: int) -> None:
        """A member takes an assignment, which may be empty."""
        self._generations[group].assigned(member, generation, self._now_ms())

    def revoked(self, owner: Owner) -> None:
        """A member has given up a partition."""
        owner.has_revoked = True

    def assigned(self, owner: Owner, member_id: str, generation: int) -> None:
        """A member has got a partition, or keeps it in a new generation."""
        progress, owner.generation = self.progress[owner.group, owner.place], generation
        self._claims[owner.group][member_id, generation].append(claim := Claim(owner, member_id, generation))
        if owner not in progress.owners:
            if (
                progress.owners
                and progress.owners[-1].started != owner.started
                and self.has_comparable_generations(owner.group)
            ):
                self._violations.tested("two-owners", "handovers")
                self._violations.tested("early-handover", "handovers", self._protocols.get(owner.group) == "consumer")
            for earlier in progress.owners:
                if not earlier.has_revoked and earlier.generation < generation:
                    self._overtaken[earlier.started].append((earlier, claim))
            progress.owners.append(owner)
        other = progress.by_generation.setdefault(generation, owner)
        is_successor = owner.instance_id is not None and owner.instance_id == other.instance_id
        if other.started != owner.started and self.has_comparable_generations(owner.group) and not is_successor:
            text = f"{other.client} and {owner.client} both own {key_of(owner.place)} in generation {generation}"
            self._violated("two-owners", text, owner.place)

    def has_epoch(self, started: int, member_id: str, epoch: int) -> None:
        """A member with the consumer protocol has this epoch now, or -1 while it is outside of its group.

        A coordinator may hand over an unrevoked partition only by removing its owner. An owner that reaches the epoch of its successor
        without joining again was never removed. A mere successful heartbeat proves nothing, because a deposed coordinator may respond.
        """
        self._epochs[member_id] = epoch
        for owner, successor in self._overtaken.pop(started, ()):
            if 0 <= epoch < successor.generation:
                self._overtaken[started].append((owner, successor))
            elif epoch >= 0 and self.has_comparable_generations(owner.group):
                text = f"{successor.owner.client} got {key_of(owner.place)} before the member {owner.client} had revoked it"
                self._violated("early-handover", text, owner.place)

    def outdated_claims(self, group: str) -> list[Claim]:
        """The claims whose commits the coordinator must refuse, because another member has had the partition since.

        A member keeps its epoch while it revokes any partition, and Apache Kafka accepts each commit with the current epoch. So the member
        must have a higher epoch, or all its partitions must have been assigned again.
        """

        def later_owners(claim: Claim) -> list[Owner]:
            owners = self.progress[group, claim.owner.place].by_generation
            return [owner for generation, owner in owners.items() if generation > claim.generation]

        if not self.has_comparable_generations(group):
            return []
        return [
            claim
            for (member_id, generation), claims in self._claims[group].items()
            if self._epochs.get(member_id, -1) > generation or all(map(later_owners, claims))
            for claim in claims
            if any(owner.started != claim.owner.started for owner in later_owners(claim))
        ]

    def refused(self) -> None:
        """The coordinator has refused a commit with one of the `outdated_claims`."""
        self._violations.tested("zombie-commit", "commits of former owners")

    def accepted(self, outdated: Claim) -> None:
        """The coordinator has accepted a commit with one of the `outdated_claims`."""
        owner = outdated.owner
        if not self.has_comparable_generations(owner.group):  # since the commit was sent
            return
        text = f"a commit of {key_of(owner.place)} by {owner.client} in generation {outdated.generation}"
        self._violated("zombie-commit", f"{text} was accepted after another member got that partition", owner.place)

    def _has_replaced(self, other: Owner, owner: Owner) -> bool:
        """A member can hear late of an old assignment, so the order of the responses alone proves nothing."""
        is_higher = self.has_comparable_generations(owner.group) and other.generation > owner.generation
        is_later = other.started > owner.assigned or (other.assigned > owner.assigned and is_higher)
        return is_later and other.started != owner.started

    # committed offsets

    def commit(self, owner: Owner, offset: int, transaction: Transaction | None = None) -> Commit:
        """A member asks to commit an offset, perhaps as a part of a transaction."""
        progress = self.progress[owner.group, owner.place]
        successor = next((other for other in progress.owners if self._has_replaced(other, owner)), None)
        progress.commits.append(
            Commit(offset, self._moment(), inf, inf, owner, successor, transaction, sent_ms=self._now_ms())
        )
        is_in_log = offset <= self._records.topics[owner.place[0]].partitions[owner.place[1]].end
        progress.commits[-1].in_log_at = progress.commits[-1].began if is_in_log else owner.assigned
        if transaction is not None:
            transaction.topics.add(owner.place[0])
        return progress.commits[-1]

    def added_to_transaction(self, commit: Commit) -> None:
        """The coordinator has acknowledged an offset as a part of an open transaction."""
        commit.pending_since = self._moment()

    def committed(self, commit: Commit, status: Status, *, may_arrive_again: bool = False) -> None:
        """A commit has ended. An attempt without a response can still replace a later commit, because commits have no sequence."""
        if status == "refused":
            self._violations.tested("zombie-commit", "commits of former owners", commit.successor is not None)
            commit.confirmed, commit.ended = inf, -inf
        elif status == "ok":
            commit.confirmed = self._moment()
            commit.ended = inf if may_arrive_again else commit.confirmed
            if (owner := commit.owner) and commit.successor:
                text = f"{owner.client} has committed offset {commit.offset} of {key_of(owner.place)}"
                self._violated("zombie-commit", f"{text} after {commit.successor.client} got it", owner.place)
            if owner and commit.transaction and commit.was_bypassed:
                text = f"group {owner.group} got back an older offset of {key_of(owner.place)} while {commit.offset} was pending"
                self._violated("unstable-offset", text, owner.place, commit.transaction.if_missing())

    def asks_for_offset(self, group: str, place: TopicPartition) -> None:
        """A client asks for the stable committed offset. While one is pending, a correct broker does not tell it."""
        commits = self.progress[group, place].commits if (group, place) in self.progress else []
        is_pending = any(
            commit.pending_since < inf and commit.transaction and commit.transaction.state == "open"
            for commit in commits
        )
        self._violations.tested("unstable-offset", "fetches of pending offsets", is_pending)

    def fetched_offset(self, group: str, place: TopicPartition, offset: int | None, asked: int) -> None:
        """A client has asked for the stable committed offset at the moment `asked`."""
        progress, topic = self.progress[group, place], self._records.topics[place[0]]
        last = next(commit for commit in reversed(progress.commits) if commit.is_known_before(asked))
        self._violations.tested("lost-commit", "fetched offsets", last.offset is not None and topic.is_intact_since(0))
        sources = [commit for commit in progress.commits if commit.offset == offset]
        for commit in sources:
            if commit.ended >= last.began and (commit.transaction is None or commit.transaction.may_commit):
                if len(sources) == 1 and not topic.reuses_offsets:
                    self._seen(commit)
                newest = max(source.ended for source in sources)
                for pending in progress.commits:
                    pending.was_bypassed |= pending.pending_since < asked and newest < pending.began
                return
        if offset is None and self._may_have_expired(group, place[0], last):
            self.topics_with_expired_offsets.add(place[0])
            return
        suspicions: list[Suspicion] = []
        for commit in progress.commits:
            if commit.transaction is not None:
                suspicions += commit.transaction.if_visible() if commit in sources else ()
                suspicions += commit.transaction.if_missing() if commit is last else ()
        for source in (commit.transaction for commit in sources if commit.transaction is not None):
            if "offsets" in source.unanswered:  # it takes effect in any later transaction with offsets of the group
                suspicions += [(number, "offsets") for number in self._transactions_since(group, last.began)]
        text = f"group {group} has committed {last.offset} for {key_of(place)}, but got back {offset}"
        # A transaction may have begun before an accepted loss, even if its member has got the partition afterwards.
        is_plain = all(commit.transaction is None for commit in (last, *sources))
        since = last.owner.assigned if last.owner and is_plain else 0
        violation = self._violated("lost-commit", text, place, tuple(suspicions), since)
        progress.jumps.append((range(*sorted([offset or 0, last.offset or 0])), violation))

    def _may_have_expired(self, group: str, topic: str, commit: Commit) -> bool:
        """An old offset expires if its group was empty for the retention (KIP-211), or has left its topic (KIP-496)."""
        self._note_absence(group)
        was_empty = commit.began < self._expirable_until.get(group, 0)
        may_be_unsubscribed = topic not in self._common_topics.get(group, {topic})
        return self._is_past_retention(commit.sent_ms) and (was_empty or may_be_unsubscribed)

    def _note_absence(self, group: str) -> None:
        if self._is_past_retention(self._occupied_ms.get(group, 0)):
            self._expirable_until[group] = self._moment()

    def _is_past_retention(self, since_ms: int) -> bool:
        """Only simulated brokers have a known retention of offsets."""
        settings = self._faults.settings
        return settings is not None and self._faults.highest_age_ms(since_ms) >= settings.offsets_retention_ms

    def _seen(self, commit: Commit) -> None:
        """A commit without a result must last, too, once a client has got its offset back."""
        if commit.transaction is None:
            commit.confirmed = min(commit.confirmed, self._moment())
        else:
            commit.transaction.seen(self._moment())

    def _transactions_since(self, group: str, moment: float) -> list[int]:
        commits = [commit for (name, _), known in self.progress.items() if name == group for commit in known.commits]
        return [commit.transaction.number for commit in commits if commit.transaction and commit.began >= moment]

    def resumes_at(self, group: str, place: TopicPartition, offset: int, end: int) -> None:
        """Without a fault, a group has this committed offset, and afterwards the partition has this end.

        A member that runs during an accepted loss keeps its position, so it may itself commit an offset beyond the end.
        """
        topic = self._records.topics[place[0]]
        is_its_own_doing = any(
            commit.in_log_at < ended and began < commit.ended and (commit.offset or 0) >= offset
            for commit in self.progress[group, place].commits
            for began, ended in topic.losses
        )
        applies = topic.loses_in_order and not topic.was_deleted and not is_its_own_doing
        self._violations.tested("commit-beyond-end", "offsets after a loss", applies and bool(topic.losses))
        if applies and offset > end:
            text = f"group {group} resumes at offset {offset} of {key_of(place)}, which ends at {end}"
            self._violations.append(Violation("commit-beyond-end", text, place))

    def _violated(
        self, name: str, text: str, place: TopicPartition, suspicions: tuple[Suspicion, ...] = (), since: int = 0
    ) -> Violation:
        """It counts only if the topic is intact `since` the first moment on which the finding relies."""
        violation = Violation(name, text, place, suspicions=suspicions)
        if self._records.topics[place[0]].is_intact_since(since):
            self._violations.append(violation)
        return violation
