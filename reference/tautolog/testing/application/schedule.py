"""Chooses the faults of a seed, for both checks.

Each command of a service gets the faults of the moments that it has been seen to have. The first kind, usually `kill`, strikes at each
of them, so a bug in one of these windows does not depend on the seed. The seed chooses the order, the delays, and one more moment for
each other kind. A `Plan` has five groups:

1. The first kind between each request to a dependency and its response. With several instances also `pause`, because another
   instance can do the same work meanwhile.
2. The first kind at each moment in the traffic with Kafka. It strikes the work three times, because the windows inside of a handler
   are not visible in the protocol. A produce is struck for each topic, because the next one nearly always goes to the busiest topic.
3. The errors of the dependencies. A request that is held is one too, for a program with a short timeout. Their `outages` are in no
   plan, because they need so much time that only the first seed has them. The same holds for the `pairs`.
4. The errors of Kafka, each once. `reject_produce` strikes a single record and a busy program, because a further record may crash
   the program before its commit, and that repairs the loss.
5. The other kinds, which find least.

The check by ids takes the groups in this order, with a verdict between those with and without errors, because an error can excuse a
missing result, and a kill cannot. The comparison has a verdict only at the end of a run, so `runs_of` divides the groups into runs. A
run takes as many faults as its input allows, because a program may need seconds to start. But no kill follows an error in the same run,
because the records that are delivered again could repair what the error has lost. Only the last run of the first seed repeats an error
with a kill after the next commit, to find a service that keeps a failed record in memory for a retry.

The pair with Kafka stops each command that produces more than dead letters at `before_produce`, and each other consumer
at `after_fetch`. The pair with a dependency stops each command that uses it after its start, at `from_request`.
The restart in a pair with Kafka replaces a consumer that has given up, so the `last_outage` ends the seed.

The next error may crash a service, too. So after each error, both checks wait until its records are *settled*: they
have their results, or are committed. An error that has caused a dead letter comes again; see `repeats`.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from tautolog.local.programs.faults import Fault, moments_of
from tautolog.local.programs.names import (
    ERRORS,
    ERRORS_S,
    FAULTS,
    MOMENTS,
    MOST_REQUESTS,
    NAMES,
    PAIR,
    PAIRED,
    UNDER_LOAD,
)
from tautolog.local.programs.state import CommandState, ProgramState

COMMITS: Final = frozenset({"before_commit", "after_commit"})
PRODUCES: Final = frozenset({"before_produce", "after_produce"})
MOST_TOPICS: Final = 4
"""How many of the topics that a command writes get faults of their own in one seed."""


class Plan(NamedTuple):
    """The faults of a seed. One at a dependency stands for a fault at each request of a record."""

    at_responses: list[Fault]
    first_kind: list[Fault]
    dependency_errors: list[Fault]
    kafka_errors: list[Fault]
    other_kinds: list[Fault]


def plan(seed: int, kinds: Sequence[str], moments: Sequence[str], state: ProgramState) -> Plan:
    """Return the faults for all commands. They name their command only if there are several."""
    whole = Plan([], [], [], [], [])
    has_several = len(state.commands) > 1
    for name, command in state.commands.items():
        # A command that produces only dead letters has no produce for which a fault could wait.
        absent = () if command.usual_topics else PRODUCES
        own = _of_command(seed, kinds, [moment for moment in moments if moment not in absent], command, state.instances)
        if has_several and not command.seen and UNDER_LOAD in moments:
            chance = random.Random(f"{seed} {name}")  # noqa: S311  # no secret
            own.first_kind.extend(
                Fault(kind, UNDER_LOAD, share=chance.random()) for kind in kinds if kind in {"kill", "stop"}
            )
        for group, faults in zip(whole, own, strict=True):
            group.extend(fault._replace(command=name * has_several) for fault in faults)
    return whole


def outages(kinds: Sequence[str], moments: Sequence[str], dependencies: Iterable[str], lasts_s: float) -> list[Fault]:
    """Return the lasting error responses, and then the outage, of each dependency, for all commands.

    They come in turn, because a service that waits for one dependency uses no other.
    """
    names = list(dependencies) if "outage" in kinds and "from_request" in moments else []
    resets = [Fault("outage", "from_request", name, lasts_s=lasts_s) for name in names]
    if "fail_request" not in kinds:
        return resets
    return [Fault("fail_request", "before_request", name, lasts_s=min(lasts_s, ERRORS_S)) for name in names] + resets


def pairs(
    kinds: Sequence[str], moments: Sequence[str], dependencies: Iterable[str], excluded: Iterable[str] = ()
) -> list[Fault]:
    """Return a stop during an outage of Kafka, and of each dependency, if the test has that pair or both its faults.

    They come after the outages, so that a pair is not blamed for what one fault does alone.

    >>> list(map(str, pairs(["stop", "outage"], ["before_produce", "from_request"], ["db"])))
    ['stop_during_outage@from_request:db#1 cleanly']
    """
    if PAIR in map(NAMES.key, excluded):
        return []
    faults = [Fault(PAIR, "before_produce"), Fault(PAIR, "after_fetch")]
    faults += [Fault(PAIR, "from_request", name) for name in dependencies]
    return [
        fault._replace(is_clean="kill" not in kinds)
        for fault in faults
        if fault.moment in moments and (PAIR in kinds or {"stop", PAIRED[fault.moment]} <= set(kinds))
    ]


def last_outage(kafka_pairs: Sequence[Fault], lasts_s: float, excluded: Iterable[str] = ()) -> list[Fault]:
    """Return an outage of Kafka without a restart, at the moment of the first pair. All commands meet it.

    >>> list(map(str, last_outage([Fault(PAIR, "after_fetch"), Fault(PAIR, "before_produce")], 30)))
    ['outage@after_fetch for 30 s']
    """
    if "outage" in map(NAMES.key, excluded):
        return []
    return [Fault("outage", pair.moment, command=pair.command, lasts_s=lasts_s) for pair in kafka_pairs[:1]]


def possible(faults: Iterable[Fault], state: ProgramState) -> list[Fault]:
    """Leave out the lasting errors of each dependency whose protocol has none.

    A pair comes for each command that has work for its party.
    """
    chosen = []
    for fault in faults:
        if fault.is_pair:
            for name, command in state.commands.items():
                chosen += _pairs_of(command, fault._replace(command=name if len(state.commands) > 1 else ""))
        elif not fault.is_lasting_error or fault.dependency in state.with_lasting_errors:
            chosen.append(fault)
    return chosen


def _pairs_of(command: CommandState, pair: Fault) -> list[Fault]:
    """The pair comes again, late, for a command that may move past unfinished work after some time.

    A producer's flush may time out. A command that does not commit to Kafka may save its position on a timer, and no
    proxy shows when. The late pair cannot be the only one, because the command may have given up its work by then.
    """
    if not _has_work_for(command, pair):
        return []
    if pair.moment == "before_produce" or not command.may_commit:
        return [pair, pair._replace(is_late=True)]
    return [pair]


def _has_work_for(command: CommandState, pair: Fault) -> bool:
    """A consumer that produces nothing needs a pair with Kafka too, because it may skip records at its next start."""
    if pair.dependency:
        return bool(command.requests.get(pair.dependency)) or pair.dependency in command.used_dependencies
    if pair.moment == "after_fetch":
        return pair.moment in command.seen and not command.usual_topics
    return bool(command.usual_topics)


def _of_command(seed: int, kinds: Sequence[str], moments: Sequence[str], command: CommandState, instances: int) -> Plan:
    seen = [moment for moment in moments if moment in MOMENTS and moment in command.seen]
    of_processes = [kind for kind in kinds if kind in FAULTS]
    first = of_processes[:1]
    pause = ["pause"] * ("pause" in of_processes[1:] and instances > 1)
    unplanned = {PAIR} if command.commits_offsets else {PAIR, "fail_commit"}
    errors = [kind for kind in kinds if kind in ERRORS and kind not in unplanned]
    planned = _of_processes(seed, of_processes, seen)

    def at_requests(some: Sequence[str], moment: str) -> list[Fault]:
        return [Fault(kind, moment, name) for kind in some if moment in moments for name in command.requests]

    reset = ["reset"] * ("reset" in kinds)
    return Plan(
        at_requests(first + pause, "before_response"),
        _for_each_topic(seed, [fault for fault in planned if fault.kind in first], command.usual_topics),
        [
            *at_requests(["fail_request"] * ("fail_request" in kinds), "before_request"),
            *at_requests(reset, "before_request"),
            *at_requests(reset, "before_response"),
            *at_requests(first, "before_request"),
            *at_requests(reset, "from_request"),  # it needs the most time
        ],
        _for_each_topic(seed, _of_errors(seed, errors, seen), command.usual_topics),
        [fault for fault in planned if fault.kind not in first],
    )


def _of_processes(seed: int, kinds: Sequence[str], moments: Sequence[str]) -> list[Fault]:
    """Return the first kind at each moment, and each other kind in the work and at one more moment.

    >>> [fault[:2] for fault in _of_processes(1, ["kill", "pause"], ["after_commit"])]
    [('pause', 'after_commit'), ('kill', 'after_commit')]
    """
    chance = random.Random(seed)  # noqa: S311  # no secret
    work = [moment for moment in moments if moment == "after_fetch"]
    others = [moment for moment in moments if moment != "after_fetch"]
    pairs = [(kind, moment) for kind in kinds[:1] for moment in others + 3 * work]
    for kind in kinds[1:]:
        pairs += [(kind, moment) for moment in work + chance.sample(others, min(1, len(others)))]
    chance.shuffle(pairs)
    return [Fault(*pair, share=chance.random()) for pair in pairs]


def _of_errors(seed: int, kinds: Sequence[str], moments: Sequence[str]) -> list[Fault]:
    """Return each error at the first of its moments that is among these."""
    chance = random.Random(seed)  # noqa: S311  # no secret
    found = ((kind, [moment for moment in moments_of(kind) if moment in moments]) for kind in kinds)
    faults = [Fault(kind, times[0], share=chance.random()) for kind, times in found if times]
    chance.shuffle(faults)
    return [fault._replace(is_alone=True) for fault in faults if fault.kind == "reject_produce"] + faults


def _for_each_topic(seed: int, faults: Sequence[Fault], topics: Sequence[str]) -> list[Fault]:
    """Repeat the faults before a produce for each topic.

    >>> list(map(str, _for_each_topic(0, [Fault("kill", "before_produce"), Fault("kill", "after_commit")], ["a", "b"])))
    ['kill@before_produce>a', 'kill@before_produce>b', 'kill@after_commit']
    """
    chosen = sorted(random.Random(seed).sample(topics, min(len(topics), MOST_TOPICS)))  # noqa: S311  # no secret
    found = []
    for fault in faults:
        has_topic = fault.moment == "before_produce" and fault.kind != "restart_broker" and len(topics) > 1
        found += [fault._replace(topic=topic) for topic in chosen] if has_topic else [fault]
    return found


def needs_a_batch(fault: Fault) -> bool:
    """Whether a fault must meet many records that are fetched and not yet done.

    A program that ends in good order may commit them. And of handlers that run side by side, a quick one may commit past the others.
    """
    return fault[:2] in {("stop", "after_fetch"), ("kill", "after_commit")}


def ends_session(fault: Fault) -> bool:
    """Whether a process outlives its session, so that Kafka may refuse its next commit."""
    return fault.kind in {"pause", "cut_off"}


def command_of(fault: Fault, state: ProgramState) -> CommandState:
    """Return the state of the command that a fault is for."""
    return next(command for name, command in state.commands.items() if fault.is_for(name))


def requests_for(fault: Fault, state: ProgramState) -> int:
    """Return how many requests a fault at a dependency could have struck."""
    command = command_of(fault, state)
    count = command.requests[fault.dependency]
    return min(count, command.refusable.get(fault.dependency, 0)) if fault.kind == "fail_request" else count


def runs_of(
    seed: int, kinds: Sequence[str], moments: Sequence[str], state: ProgramState, *, is_first: bool
) -> list[list[Fault]]:
    """Return the faults of each run of the comparison. `state` is that of a run without faults, with the requests of one record.

    The first seed goes through all requests to the dependencies, and the others choose some. The errors of Kafka come early here,
    because they are few, and need no new start of most programs.
    """
    chance = random.Random(seed)  # noqa: S311  # no secret
    planned = plan(seed, kinds, moments, state)

    def numbered(faults: Sequence[Fault]) -> list[Fault]:
        found = []
        for fault in faults:
            count = min(requests_for(fault, state), MOST_REQUESTS)
            each = [fault._replace(number=number) for number in range(1, count + 1)]
            found += each if is_first else chance.sample(each, min(2, count))
        return found

    pauses, at_responses = _split(planned.at_responses, lambda fault: fault.kind == "pause")
    errors, held = _split(planned.dependency_errors, lambda fault: fault.kind in ERRORS)
    second_produces = (fault._replace(number=2, topic="") for fault in planned.first_kind if fault.moment in PRODUCES)
    runs = [
        planned.kafka_errors,
        planned.first_kind + list(dict.fromkeys(second_produces)) + numbered(at_responses),
        numbered(held) + numbered(errors),
        numbered(pauses) + planned.other_kinds,
        _before_retries(planned, state) * is_first,
    ]
    return [faults for faults in runs if faults]


def _before_retries(planned: Plan, state: ProgramState) -> list[Fault]:
    """Return a lasting error of each dependency, each followed by a kill after the next commit."""
    kills = {fault.command: fault for fault in planned.first_kind if fault[:2] == ("kill", "after_commit")}
    return [
        fault
        for error in planned.dependency_errors
        if error.moment == "from_request" and error.command in kills and requests_for(error, state)
        for fault in (error, kills[error.command]._replace(share=0.0))
    ]


def _split(faults: Sequence[Fault], test: Callable[[Fault], bool]) -> tuple[list[Fault], list[Fault]]:
    return [fault for fault in faults if test(fault)], [fault for fault in faults if not test(fault)]
