"""Words the failures of the check by ids. Some facts turn a violation into `Unfinished`, because they show a wrong setup or a doubt."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tautolog.history.consumption import command_of
from tautolog.testing.application import blocked, causes, fixes
from tautolog.testing.application.check import (
    LATE_START,
    ROUNDS,
    Circling,
    Duplicated,
    Lost,
    NotProcessed,
    Reordered,
    Unexpected,
    Unfinished,
)
from tautolog.testing.application.comparison import Input, id_fields
from tautolog.testing.application.dead_letters import doubt_about, doubt_about_topics
from tautolog.testing.application.ids.facts import Facts
from tautolog.testing.application.passwords import short_repr
from tautolog.testing.application.progress import late_start, since_last_commit, waited_in_vain
from tautolog.testing.application.recovery import refused_commits
from tautolog.testing.application.story import tell

NAMED: Final = 5
"""How many other ids with the same anomaly a message names."""
OTHER_SHAPE: Final = "If the program filters, splits, joins or sums its records on purpose, use --compare."


def _failure(facts: Facts, kind: type[NotProcessed], name: str, what: str, *lines: str) -> NotProcessed:
    story = tell(f"record {short_repr(name)} {what}", facts.comparison.records[name], facts.traffic.events)
    return kind("\n".join([str(story), *filter(None, lines)]), story)


def anomaly(facts: Facts, kind: type[NotProcessed], name: str, others: Sequence[str], seen_at: float) -> NotProcessed:
    """Return the failure for an id that has broken a rule since the time `seen_at`. The `others` have broken it too."""
    if kind is Unexpected:
        return _unexpected(facts, name, seen_at)
    what, lines = {Lost: _lost, Duplicated: _duplicated, Reordered: _reordered}[kind](facts, name)
    if others:
        named = ", ".join(f"{short_repr(other, 40)}" for other in others[:NAMED])
        lines.append(f"The same happened to {len(others)} more: {named}{', …' * (len(others) > NAMED)}")
    is_early = kind is not Reordered and _is_before_faults(facts, facts.last_record(name))
    if is_early and facts.earlier_results and kind is Lost:
        advice = _of_earlier_runs(facts, name) or f"No fault had been injected yet. {OTHER_SHAPE}"
        return _failure(facts, Unfinished, name, "has no result", *lines, _of_new_groups(facts), advice)
    if is_early and facts.settings.injects_faults:
        lines.append(f"No fault had been injected yet. {OTHER_SHAPE}")
    lines.append(_of_new_groups(facts))
    if kind is Lost:
        return _loss_or_doubt(facts, name, [*lines, _of_earlier_runs(facts, name)])
    return _failure(facts, kind, name, what, *lines)


def _loss_or_doubt(facts: Facts, name: str, lines: list[str]) -> NotProcessed:
    record, allows_late_start = facts.last_record(name), LATE_START in facts.settings.allow
    for skip in facts.progress.skips:
        if skip.topic != record.topic or (
            skip.partition == record.partition and skip.first <= record.offset < skip.end
        ):
            advice = late_start(skip, is_allowed=allows_late_start)
            if allows_late_start and skip.has_group:
                return _failure(facts, Unfinished, name, "has no result", advice)
            return _failure(facts, Lost, name, "is lost", *lines, advice)
    if facts.may_give_up:
        if search := facts.searches.get(name):
            doubt = doubt_about_topics(search.topics) if search.topics else doubt_about(search.possible)
            return _failure(facts, Unfinished, name, "has no result after an error", doubt)
        lines.append("The test names no dead letters, so a record that is one counts as lost.")
    return _failure(facts, Lost, name, "is lost", *lines)


def _lost(facts: Facts, name: str) -> tuple[str, list[str]]:
    if facts.is_overtaken(name) and name not in facts.errors:
        evidence = (
            "A later record of its key has a result, so its own result could only come out of order. "
            "If the application retries records later, allow reordering."
        )
    else:
        evidence = waited_in_vain(facts.settings.timeout_s)
    record = facts.last_record(name)
    return "is lost", [_why_lost(facts, record), evidence, _fix_for_loss(facts, record)]


def _fix_for_loss(facts: Facts, record: Input) -> str:
    if _is_before_faults(facts, record):
        return ""
    return causes.fix_for(record, facts.traffic.events, facts.progress.struck, facts.later_results(record))


def _why_lost(facts: Facts, record: Input) -> str:
    receivers = [event.actor for event in facts.traffic.deliveries(record)]
    commit = next(facts.traffic.commits_past(record), None)
    if commit is not None and commit.actor not in receivers:
        return "The consumer that committed past it never got it. A group without an offset begins where auto.offset.reset says."
    if len(receivers) > 1:
        return f"Kafka has delivered it {_times(len(receivers))}, and it still has no result."
    if commit is not None:
        return "Its offset was committed without its result, so Kafka does not deliver it again."
    if facts.traffic.is_committed(record):
        return "It was acknowledged without its result, so Kafka does not deliver it again."
    return "The application has gone on to later records."


def _duplicated(facts: Facts, name: str) -> tuple[str, list[str]]:
    records, traffic = facts.comparison.records[name], facts.traffic
    has_no_group = any(standing.is_done and standing.committed < 0 for standing in traffic.standings(records[0]))
    if len(records) > 1:
        cause = f"The topic has it {_times(len(records))}: a producer has sent it again, or the ids are not unique."
    elif len(traffic.deliveries(records[0])) == 1:
        cause = "Kafka has delivered it only once."
    elif has_no_group and not traffic.commits:
        cause = "The application has no consumer group, so Kafka does not know where it must continue after a restart."
    else:
        cause = "Kafka delivers a record again until a later offset is committed."
    return f"was processed {_times(facts.comparison.counts[name])}", [
        f"{cause} If duplicates do no harm, allow them.",
        fixes.DUPLICATE,
    ]


def _reordered(facts: Facts, name: str) -> tuple[str, list[str]]:
    found = facts.comparison
    early = next(reordering.early for reordering in found.reorderings if reordering.late == name)
    if _partition_of_result(facts, name) != _partition_of_result(facts, early):
        what = f"has its result in another partition than {short_repr(early)}, so the two have no order"
        return what, ["Both have the same key. Give their results the same key too, or allow reordering."]
    advice = (
        "Both have the same key. Check that your query or function lists the results in the order of processing. "
        "If it cannot, or if the order does not matter, allow reordering."
    )
    return f"was processed after {short_repr(early)}, which follows it at offset {found.records[early][0].offset}", [
        advice
    ]


def _partition_of_result(facts: Facts, name: str) -> str:
    results = (result for place in facts.results for result in place if result.id == name and result.partition)
    return next((result.partition for result in results), "")


def _unexpected(facts: Facts, name: str, seen_at: float) -> NotProcessed:
    """A generated load has no aborted records. So before the first fault, an unknown id means that the test is set up wrongly."""
    found, settings = facts.comparison, facts.settings
    example = f", such as {short_repr(next(iter(found.records)))}" if found.records else ""
    ids = f"the {len(found.records)} ids of {settings.topics[0]}{example}"
    text = f"the results have {short_repr(name)}, which is not among {ids}"
    has_faults = any(event.kind == "fault" and event.seconds < seen_at for event in facts.traffic.events)
    if has_faults or not settings.injects_faults:
        return Unexpected(
            f"{text}\nEither the application has processed an aborted record, or `id` must say where a record has its id. "
            f"{OTHER_SHAPE * settings.injects_faults}".strip()
        )
    fields = id_fields([records[0] for records in found.records.values()], found.unknown)
    advice = "--id must name the field of the records that has the id, and each result must be that id, or JSON with the same field."
    return Unfinished(
        f"{text}\nNo fault had been injected yet, so the test cannot match the results to their records. "
        + (f"The field {fields[0]} matches them: use --id {fields[0]}." if fields else f"{advice} {OTHER_SHAPE}")
    )


def _is_before_faults(facts: Facts, record: Input) -> bool:
    """A fault just after a commit can lose the committed record. So the application must have gone on, or have had time."""
    commits: list[float] = []
    for event in facts.traffic.events:
        if event.kind == "committed" and event.partition == record.partition and event.end > record.offset:
            commits.append(event.seconds)
        elif event.kind in {"fault", "ended", "outage"}:
            has_gone_on = len(commits) > 1 or any(time + facts.settings.settle_s < event.seconds for time in commits)
            return has_gone_on and len(facts.traffic.deliveries(record)) <= 1
    return True


def _of_new_groups(facts: Facts) -> str:
    groups: dict[str, set[str]] = {}
    for event in facts.traffic.events:
        if event.kind == "committed":
            groups.setdefault(event.actor, set()).add(event.text)
    for ended in sorted(facts.traffic.ended & groups.keys()):
        others = [own for actor, own in groups.items() if actor != ended and command_of(actor) == command_of(ended)]
        if others and all(own.isdisjoint(groups[ended]) for own in others):
            return "The application has used another group.id after a restart, so its earlier commits do not count."
    return ""


def _of_earlier_runs(facts: Facts, name: str) -> str:
    """Each `--init` leaves results, so name them only if a stored offset can be the cause.

    Such an offset makes a program pass over the beginning of a partition, and over nothing else.
    """
    record, missing = facts.last_record(name), set(facts.comparison.missing)
    before = [
        sent for sent in facts.sent.values() if sent.partition == record.partition and sent.offset < record.offset
    ]
    is_at_beginning = all(sent.id in missing for sent in before)
    is_passed = all(standing.is_fetched for standing in facts.traffic.standings(record))
    if not (facts.earlier_results and is_at_beginning and is_passed):
        return ""
    return (
        f"There are {facts.earlier_results} results of earlier runs, such as --init, and in this Kafka the offsets "
        "begin at 0 again. If the program stores its offsets, it skips new records for that reason. Then empty its "
        "database before the test, or give `reset`."
    )


def stuck(facts: Facts, now: float) -> NotProcessed:
    """Return the failure for a service that has made no progress for the timeout."""
    found, timeout_s = facts.comparison, facts.settings.timeout_s
    if not found.records:
        return Unfinished(f"{facts.settings.topics[0]} has no records to process, so the check proves nothing")
    if failure := blocked.failure(facts.progress, now, facts.sent.values()) or refused_commits(facts.progress, now):
        return failure
    for name in found.missing[:NAMED]:
        if rounds := _rounds(facts, now, name):
            kind = Circling if found.later_of_partition(found.records[name][0]) else Unfinished
            advice = f"{rounds}, and no result has come for {timeout_s:g} s. Limit the attempts, and then write a dead letter."
            return _failure(facts, kind, name, "circles without a result", advice)
    return _failure(
        facts,
        Unfinished,
        found.missing[0],
        "has no result yet",
        f"The application has processed {found.processed} of {len(found.records)} records, and then nothing for "
        f"{timeout_s:g} s. {facts.progress.work_left()}",
        _of_new_groups(facts)
        or since_last_commit(facts.traffic.events).lstrip()
        or _of_earlier_runs(facts, found.missing[0]),
    )


def _rounds(facts: Facts, now: float, name: str) -> str:
    """Say how a record still comes again, or nothing. A program may fetch it again, or send it to a topic that it reads."""
    timeout_s = facts.settings.timeout_s
    times = [event.seconds for event in facts.traffic.deliveries(facts.comparison.records[name][0])]
    lately = now - timeout_s / 2
    if (
        sum(time > max(now - timeout_s, facts.progress.undisturbed_since(now)) for time in times) >= ROUNDS
        and times[-1] > lately
    ):
        return f"It was delivered {len(times)} times"
    for copies in reversed(facts.copies) if facts.progress.grown_at > lately else ():
        if copies.id == name and copies.count >= ROUNDS:
            return f"The topic {copies.topic} has it {copies.count} times"
    return ""


def lacking_in_one_place(facts: Facts, name: str, place: str) -> NotProcessed:
    """Return the failure for a record that has a result, but not in each place."""
    why = (
        "Most records have a result there and in another place, so this may be a loss. But the check by ids needs only "
        "one result for each record. To check each place by itself, use --compare."
    )
    return _failure(facts, Unfinished, name, f"has a result, but none in {place}", why)


def only_dead_letters(dead_letters: int, records: int) -> NotProcessed:
    """Return the failure for a service that has given up nearly all records."""
    return Unfinished(
        f"the test cannot fail: {dead_letters} of the {records} records are among the dead letters, "
        "so they need no result. Does the program reject the value of the load, or does it write all records there?"
    )


def _times(count: int) -> str:
    return "twice" if count == 2 else f"{count} times"
