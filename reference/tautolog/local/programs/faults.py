"""A fault as a value that names its place exactly, so that it can be armed, printed and given again. The process of a test needs it."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from tautolog.local.programs.names import (
    ALL_MOMENTS,
    AWAY_AFTER_START_S,
    DEPENDENCY_ERRORS,
    DEPENDENCY_MOMENTS,
    ERRORS,
    FAULTS,
    KINDS,
    LATE_STOP_S,
    MOMENTS_OF_ERRORS,
    NAMES,
    PAIR,
)

DEPENDENCY: Final = r"[A-Za-z][A-Za-z0-9_-]*"
"""The name of a dependency, or of one of several commands."""
LOOPBACK: Final = ("127.0.0.1", "localhost", "::1")
BEFORE_STOP_S: Final = 0.5
"""The time in which a run notices that the party of a pair is away. A run with few retries exits soon after that."""
AFTER_TIMEOUT_S: Final = 3.0
"""The time in which a run acts on a timeout that is as long as the outage. Both are often 30 s."""
_TEXT: Final = re.compile(
    rf"(\w+)@(\w+)(?::({DEPENDENCY}))?(?:#([1-9]\d*))?(?:~(0\.\d+))?(?:>([\w.-]+))?(?: of ({DEPENDENCY}))?( alone)?"
    r"(?: for (\d+(?:\.\d+)?) s)?(?: rejecting ([\w.-]+))?( cleanly)?( late)?"
)


class Fault(NamedTuple):
    """`kind` strikes when `moment` comes for the `number`-th time after the fault was armed.

    `share` is from 0 to below 1. It chooses the time after a fetch, and the instance that causes a rebalance. With a
    `topic`, only the produces to it count, and with a `command` only its runs. If it `is_alone`, the test sends one record at a time.
    An outage `lasts_s`, and so may `fail_request`, for which only the requests count to which the server could respond
    with an error. An error with a topic of `dead_letters` also rejects the produces to that topic. A pair that
    `is_clean` lets the program finish its work before kill -9 would come. If it `is_late`, SIGTERM comes only
    after some seconds of the outage.

    >>> fault = Fault("reset", "before_response", "db", 3)
    >>> str(fault), Fault.parse(str(fault)) == fault
    ('reset@before_response:db#3', True)
    >>> fault.words
    'has its connection reset between its request 3 to db and the response'
    """

    kind: str
    moment: str
    dependency: str = ""
    number: int = 1
    share: float = 0.0
    topic: str = ""
    command: str = ""
    is_alone: bool = False
    lasts_s: float = 0.0
    dead_letters: str = ""
    is_clean: bool = False
    is_late: bool = False

    def __str__(self) -> str:
        dependency = f":{self.dependency}" if self.dependency else ""
        number = f"#{self.number}" if self.dependency or self.number > 1 else ""
        share = f"~{min(self.share, 0.99):.2f}" if self.share else ""
        topic = f">{self.topic}" if self.topic else ""
        command = f" of {self.command}" if self.command else ""
        length = f" for {self.lasts_s:g} s" if self.lasts_s else ""
        alone = " alone" if self.is_alone else ""
        letters = f" rejecting {self.dead_letters}" if self.dead_letters else ""
        clean = " cleanly" if self.is_clean else ""
        late = " late" if self.is_late else ""
        place = f"{self.moment}{dependency}{number}{share}{topic}{command}"
        return f"{self.kind}@{place}{alone}{length}{letters}{clean}{late}"

    @classmethod
    def parse(cls, text: str) -> Fault:
        """Read what `str` returns, or raise `ValueError`."""
        found = _TEXT.fullmatch(text)
        if found is None:
            raise ValueError(f"{text!r} is not a fault: write it like kill@after_commit or reset@before_request:db#2")
        kind, moment, dependency, number, share, topic, command, alone, length, letters, clean, late = found.groups("")
        _chosen(kind, KINDS, text)
        _chosen(moment, moments_of(PAIR if kind == "outage" else kind), text)  # that of Kafka has the moment of a pair
        if bool(dependency) != (moment in DEPENDENCY_MOMENTS):
            raise ValueError(f"{text}: {', '.join(DEPENDENCY_MOMENTS)} need a dependency, and no other moment has one")
        if topic and moment != "before_produce":
            raise ValueError(f"{text}: only before_produce has a topic")
        if kind != "fail_request" and bool(length) != (kind == "outage"):
            raise ValueError(
                f"{text}: an outage needs a length, such as `for 30 s`; only fail_request may have one too"
            )
        if letters and kind not in ERRORS:
            raise ValueError(f"{text}: only an error rejects dead letters")
        if (clean or late) and kind != PAIR:
            raise ValueError(f"{text}: only {PAIR} can be clean or late")
        place = moment, dependency, int(number or 1), float(share or 0), topic, command
        return cls(kind, *place, bool(alone), float(length or 0), letters, bool(clean), bool(late))

    def is_for(self, command: str) -> bool:
        """Whether it may strike the runs of a command."""
        return self.command in {"", command}

    @property
    def is_pair(self) -> bool:
        """Whether the program is stopped while its `party` is away."""
        return self.kind == PAIR

    @property
    def party(self) -> str:
        """The server at which the fault strikes."""
        return self.dependency or "Kafka"

    @property
    def is_outage_of_kafka(self) -> bool:
        """Whether Kafka is away for a whole outage, without a restart of the program."""
        return self.kind == "outage" and not self.dependency

    @property
    def is_lasting_error(self) -> bool:
        """Whether a dependency responds with errors for a while."""
        return self.kind == "fail_request" and bool(self.lasts_s)

    def backoff_s(self, outage_s: float) -> float:
        """Return for how long a program may back off after this fault, in a test whose outages last `outage_s`.

        A backoff that doubles is at most as long as all waits before it. Lasting errors end sooner than an outage, but
        they open the same circuit breaker, so they get the same time from their start.
        """
        return max(self.lasts_s, 2 * outage_s - self.lasts_s) if self.lasts_s else 0.0

    def before_stop_s(self, outage_s: float) -> float:
        """Return for how long the party of a pair is away before SIGTERM."""
        if not self.is_late:
            return BEFORE_STOP_S
        return LATE_STOP_S if self.dependency else max(LATE_STOP_S, outage_s + AFTER_TIMEOUT_S)

    def after_start_s(self, outage_s: float) -> float:
        """Return for how long the party of a pair is away for a new process that keeps running.

        Kafka has no planned `outage`, so one pair has it before the stop, and the other one after the start.
        """
        return AWAY_AFTER_START_S if self.dependency or self.is_late else max(AWAY_AFTER_START_S, outage_s)

    @property
    def is_follow_up(self) -> bool:
        """Whether a test adds it only if the program's traffic calls for it, so that no deadline can plan for it."""
        return self.is_lasting_error or self.is_pair or self.is_outage_of_kafka or bool(self.dead_letters)

    @property
    def when(self) -> str:
        """The moment of the fault, in the words of a story."""
        return ALL_MOMENTS[self.moment].format(number=self.number, dependency=self.dependency)

    @property
    def words(self) -> str:
        """The fault as a sentence without a subject.

        If the kind of fault has only one moment, the sentence leaves the moment out.
        """
        what = KINDS[self.kind].format(**self._asdict(), party=self.party)
        if self.is_lasting_error:
            what = f"gets error responses from {self.dependency} for {self.lasts_s:g} s"
        if self.is_late:
            what = f"gets SIGTERM late in an outage of {self.party}"
        if len(moments_of(self.kind)) > 1 and not self.is_pair:
            what += f" {self.when}"
        return f"{what}, and has its produces to {self.dead_letters} rejected" if self.dead_letters else what


def listed(faults: Iterable[Fault]) -> str:
    """Return the faults for a message, with the names that users know.

    >>> listed([Fault("cut_off", "after_commit"), Fault("kill", "after_fetch")])
    'cut-off@after_commit, kill@after_fetch'
    """
    return ", ".join(str(fault._replace(kind=NAMES.name(fault.kind))) for fault in faults)


def moments_of(kind: str) -> Sequence[str]:
    """Return the moments at which a kind of fault can strike."""
    return MOMENTS_OF_ERRORS.get(kind) or [moment for moment in ALL_MOMENTS if moment != "from_request"]


def _at_least_one(given: str | Iterable[str], name: str) -> list[str]:
    names = [given] if isinstance(given, str) else list(given)
    if not names:
        raise ValueError(f"{name}: expected at least one")
    return names


def _chosen(given: str | Iterable[str], known: Collection[str], name: str) -> list[str]:
    names = _at_least_one(given, name)
    for one in names:
        if one not in known:
            raise ValueError(f"{name}: there is no {one!r}; choose from {', '.join(known)}")
    return names


def choose(
    faults: str | Iterable[str] | None,
    moments: str | Iterable[str] | None,
    excluded: Iterable[str] = (),
    *,
    has_dependencies: bool = True,
) -> tuple[list[str], list[str]]:
    """Return the kinds and the moments of a test, or raise `ValueError`. None stands for the default.

    A test that names only its moments gets no error but `reset`, because it asks what happens if the program ends there.
    The kinds have the pair only if it is named. Otherwise it follows from its two faults.

    >>> choose(None, "after_commit")
    (['kill', 'stop', 'pause', 'cut_off', 'reset'], ['after_commit'])
    """
    times = _chosen(ALL_MOMENTS if moments is None else moments, ALL_MOMENTS, "moments")
    if faults is None:
        kinds = [kind for kind in KINDS if kind != PAIR] if moments is None else [*FAULTS, "reset"]
    else:
        kinds = [NAMES.require(name, "faults") for name in _at_least_one(faults, "faults")]
        for kind in kinds:
            if not set(times) & set(moments_of(kind)):
                raise ValueError(f"faults: {NAMES.name(kind)} needs one of the moments {', '.join(moments_of(kind))}")
    left_out = [NAMES.require(name, "exclude_faults") for name in excluded]
    if not (kinds := [kind for kind in kinds if kind not in left_out]):
        raise ValueError(f"no fault is left after excluding {NAMES.listed(left_out)}")
    named = [*(kinds if faults is not None else ()), *(times if moments is not None else ())]
    for one in named:
        if not has_dependencies and one in {*DEPENDENCY_ERRORS, *DEPENDENCY_MOMENTS}:
            raise ValueError(f"{NAMES.name(one)} is injected at a dependency, but the program has none")
    return kinds, times


class Route(NamedTuple):
    """Where a dependency listens, and the fixed port of its proxy, or 0 for a free one."""

    host: str
    port: int
    proxy_port: int = 0


def read_dependencies(given: Mapping[str, str]) -> dict[str, Route]:
    """Read each `[LOCAL_PORT:]HOST:PORT`, or raise `ValueError`.

    >>> read_dependencies({"db": "15432:[::1]:5432"})
    {'db': Route(host='::1', port=5432, proxy_port=15432)}
    """
    found = {}
    for name, address in given.items():
        parts = re.fullmatch(r"(?:(\d{1,5}):)?(?:\[([\w:.]+)\]|([\w.-]+)):(\d{1,5})", str(address))
        if not (
            re.fullmatch(DEPENDENCY, name)
            and parts
            and all(0 < int(port) < 1 << 16 for port in parts.group(1, 4) if port)
        ):
            raise ValueError(
                f"dependency {name}={address}: write a name and HOST:PORT, such as db=127.0.0.1:5432, "
                "or db=15432:127.0.0.1:5432 for a proxy at the fixed port 15432"
            )
        found[name] = Route(parts[2] or parts[3], int(parts[4]), int(parts[1] or 0))
    if len(set(map(variable_of, found))) < len(found) or len({route[:2] for route in found.values()}) < len(found):
        raise ValueError(f"dependencies {', '.join(found)}: each needs a name and an address of its own")
    for name, route in found.items():
        if any(server.host in LOOPBACK and server.port == route.proxy_port for server in found.values()):
            raise ValueError(
                f"dependency {name}: port {route.proxy_port} is the server's own port. Choose another one for the proxy, "
                "and put that in the program's settings"
            )
    return found


def variable_of(dependency: str) -> str:
    """Return how the environment variables of a dependency begin."""
    return dependency.upper().replace("-", "_")
