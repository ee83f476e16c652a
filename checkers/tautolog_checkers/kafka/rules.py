"""Rules: which classes of anomaly make a history of sends and polls violated.

Rules have a name (`at-least-once`) or are a list of settings (`acks=all,isolation=read_committed,worker=at-least-once`).
Without a name, Jepsen's rules apply. They depend on the history: a process that subscribes may skip or repeat records after a
rebalance, and with write-write edges G1c is normal, because Kafka does not isolate writes. A class that is not forbidden is
still counted.

The only reason to record `process` and `effect` events is to have them checked. So rules that say nothing about the
worker forbid what these events can show, unless the history names the worker's guarantee.
"""

from __future__ import annotations

import attrs

WHOLE_RUN: tuple[str, ...] = ("broker-failed", "vanished", "committed-unread", "unconverged")
"""Classes that need events about the whole run, such as a last read of everything. They are forbidden by default."""

JEPSEN: tuple[str, ...] = (
    "inconsistent-offsets",
    "duplicate",
    "lost-write",
    "unseen",
    "G1a",
    "precommitted-read",
    "poll-skip",
    "nonmonotonic-poll",
    "int-poll-skip",
    "int-nonmonotonic-poll",
    "int-send-skip",
    "int-nonmonotonic-send",
    "nonmonotonic-send",
    "G0",
    "G0-process",
    "G0-realtime",
    "G1c",
    "G1c-process",
    "G1c-realtime",
)
"""The classes of Jepsen's kafka workload."""

ALWAYS: tuple[str, ...] = ("phantom-read", "corrupt-payload", "redelivered", "beyond-delivery-limit", "unfinished")
"""Further classes that are forbidden by default."""

DECLARED: tuple[str, ...] = (
    "unexplained-hole",
    "log-nonlinearizable",
    "torn-transaction",
    "read-beyond-lso",
    "high-watermark-regression",
    "committed-offset-regression",
    "two-owners",
    "zombie-write",
    "zombie-commit",
    "sequence-gap",
    "sequence-duplicate",
    "consumed-twice",
    "unprocessed",
    "processed-and-dead-lettered",
    "effect-applied-twice",
    "duplicates-beyond-window",
    "order-per-key",
)
"""Classes that some settings forbid."""

NOT_GUARANTEED: tuple[str, ...] = ("fractured-read", "G-single", "G2")
"""Classes that Kafka allows."""

SYMPTOMS = frozenset({"unseen", "unconverged"})
"""Classes that show that something is missing, but not the cause."""

CLASSES: tuple[str, ...] = (*WHOLE_RUN, *JEPSEN, *ALWAYS, *DECLARED, *NOT_GUARANTEED)
"""Every class, in the order in which reports list them."""

_READ_CYCLES = {"G1c", "G1c-process", "G1c-realtime"}
_NORMAL = {"int-send-skip", "G0", "G0-process", "G0-realtime"}
_REBALANCED = {"poll-skip", "nonmonotonic-poll"}
_FENCING = {"two-owners", "zombie-commit", "committed-offset-regression"}
_AT_LEAST_ONCE = {"unprocessed", "processed-and-dead-lettered", "order-per-key", "duplicates-beyond-window"}
_EXACTLY_ONCE = {"torn-transaction", "unprocessed", "consumed-twice"}
_AT_MOST_ONCE = {"effect-applied-twice", "consumed-twice"}
OF_ANY_WORKER = frozenset({*_AT_LEAST_ONCE, "effect-applied-twice"})
"""The classes that are forbidden if nothing names the guarantee of the worker."""
AT_LEAST_ONCE = "at-least-once"
EXACTLY_ONCE = "exactly-once"
_PROCESSING_ALL = {AT_LEAST_ONCE, EXACTLY_ONCE}
_OF_WORKERS = {
    None: OF_ANY_WORKER,
    "none": frozenset[str](),
    "at-most-once": frozenset(_AT_MOST_ONCE),
    AT_LEAST_ONCE: frozenset(_AT_LEAST_ONCE),
    EXACTLY_ONCE: frozenset(_AT_LEAST_ONCE | _AT_MOST_ONCE),
}
_LINEARIZABLE = _FENCING | _REBALANCED | {"log-nonlinearizable"}

SETTINGS: dict[str, tuple[str, ...]] = {
    "acks": ("0", "1", "all"),
    "isolation": ("read_committed", "read_uncommitted"),
    "consumer": ("assign", "subscribe"),
    "producer": ("plain", "idempotent", "transactional"),
    "worker": ("none", "at-most-once", "at-least-once", "exactly-once"),
    "in-flight": (),
    "forbid": (),
    "allow": (),
}
"""The settings and their values; `in-flight` takes a number, `forbid` and `allow` take classes, joined with `+`."""

NAMED: dict[str, str] = {
    "at-least-once": "acks=all,producer=idempotent,worker=at-least-once",
    "exactly-once": "acks=all,producer=transactional,isolation=read_committed,worker=exactly-once",
    "idempotent": "acks=all,producer=idempotent",
    "transactional": "acks=all,producer=transactional,isolation=read_committed",
    "fire-and-forget": "acks=0,producer=plain",
    "simulation": f"default,forbid={'+'.join(sorted(_FENCING | _REBALANCED))}",
    "simulated-transactions": f"default,forbid={'+'.join(sorted(_FENCING | _REBALANCED | _EXACTLY_ONCE))}",
    "linearizable-simulation": f"default,forbid={'+'.join(sorted(_LINEARIZABLE))}",
    "linearizable-transactions": f"default,forbid={'+'.join(sorted(_LINEARIZABLE | _EXACTLY_ONCE))}",
}
"""Names for common settings."""


class RulesError(ValueError):
    """Rules that do not exist; the message is one sentence."""


@attrs.frozen
class Rules:
    """The forbidden anomalies, and the configuration that the checks need.

    Args:
        name: the value of `--rules`.
        forbidden: the classes that make a history violated.
        in_flight: how many records a worker may have in flight; None if that is not set.
        transactional: whether every operation is a transaction, also a `send` or a `poll`.
        processes_all: whether a worker must process every acknowledged record, also if the history has no `process` events.
        names_worker: whether the guarantee of the worker is known.

    """

    name: str
    forbidden: frozenset[str]
    in_flight: int | None = None
    transactional: bool = False
    processes_all: bool = False
    names_worker: bool = True

    def describe(self, anomalies: dict[str, int]) -> str:
        """The name, with the classes that were found and are allowed."""
        allowed = [name for name in anomalies if name not in self.forbidden]
        return self.name + (f" (allows {', '.join(allowed)})" if allowed else "")


def default_rules(*, subscribes: bool, ww_edges: bool, worker: str | None = None) -> Rules:
    """Jepsen's rules, and those of the worker.

    Args:
        subscribes: whether some process of the history subscribes.
        ww_edges: whether cycles include write-write edges.
        worker: the guarantee that the history names for its workers.

    """
    allowed = _NORMAL | (_REBALANCED if subscribes else set()) | (_READ_CYCLES if ww_edges else set())
    name = "default, subscribe" if subscribes else "default, assign"
    if worker is not None:
        name += f", worker={worker}"
    forbidden = (frozenset(WHOLE_RUN + JEPSEN + ALWAYS) - allowed) | _OF_WORKERS[worker]
    return Rules(name, forbidden, processes_all=worker in _PROCESSING_ALL, names_worker=worker is not None)


def named_rules(name: str, *, subscribes: bool = False, ww_edges: bool = False, worker: str | None = None) -> Rules:
    """Rules by their name or settings. `worker` is the default of that setting.

    Raises:
        RulesError: there are no such rules.

    """
    parts = [part.strip() for part in name.split(",")]
    parts = ",".join(NAMED.get(part, part) for part in parts).split(",")
    settings, forbid, allow = _read_settings([part for part in parts if part != "default"])
    default = default_rules(subscribes=subscribes, ww_edges=ww_edges, worker=worker)
    if "default" in parts:
        if settings:
            raise RulesError(f"default can be followed by forbid= and allow= only, not by {next(iter(settings))}=")
        name = name if forbid or allow else default.name
        return attrs.evolve(default, name=name, forbidden=(default.forbidden | forbid) - allow)
    if worker is not None:
        settings.setdefault("worker", worker)
    settings.setdefault("consumer", "subscribe" if subscribes else "assign")
    settings.setdefault("acks", "all")
    settings.setdefault(
        "producer", "idempotent" if settings["acks"] == "all" else "plain"
    )  # idempotence needs acks=all
    in_flight = settings.get("in-flight", "")
    return Rules(
        name,
        (_forbidden(settings, ww_edges=ww_edges) | forbid) - allow,
        int(in_flight) if in_flight else None,
        transactional=settings["producer"] == "transactional",
        processes_all=settings.get("worker") in _PROCESSING_ALL,
        names_worker="worker" in settings,
    )


def _read_settings(parts: list[str]) -> tuple[dict[str, str], frozenset[str], frozenset[str]]:
    """The settings, and the classes of `forbid` and `allow`."""
    settings: dict[str, str] = {}
    classes: dict[str, set[str]] = {"forbid": set(), "allow": set()}
    for part in parts:
        setting, _, value = part.partition("=")
        if setting not in SETTINGS or (SETTINGS[setting] and value not in SETTINGS[setting]):
            known = ", ".join([*NAMED, *(f"{key}={'|'.join(values)}" for key, values in SETTINGS.items() if values)])
            raise RulesError(f"there are no rules {part!r}; choose from default, {known}")
        if setting not in classes:
            settings[setting] = value
            continue
        classes[setting].update(value.split("+"))
        if unknown := classes[setting] - set(CLASSES):
            raise RulesError(f"there is no anomaly class {min(unknown)!r}; choose from {', '.join(CLASSES)}")
    in_flight = settings.get("in-flight", "0")
    if not (in_flight.isascii() and in_flight.isdecimal()):
        raise RulesError(f"in-flight takes a number, not {in_flight!r}")
    return settings, frozenset(classes["forbid"]), frozenset(classes["allow"])


def _forbidden(settings: dict[str, str], *, ww_edges: bool) -> frozenset[str]:
    forbidden = {
        *WHOLE_RUN,
        *JEPSEN,
        *ALWAYS,
        *_FENCING,
        "high-watermark-regression",
        "log-nonlinearizable",
        "unexplained-hole",
    }
    forbidden |= {"zombie-write", "sequence-gap", "sequence-duplicate"}
    allowed = set(_NORMAL)
    worker, producer = settings.get("worker"), settings["producer"]
    if settings["acks"] != "all":
        allowed |= {"lost-write", "unseen", "vanished", "unexplained-hole", "log-nonlinearizable"}
        allowed |= {"inconsistent-offsets", "high-watermark-regression"}
        if worker is None:
            allowed.add("unprocessed")  # the record may be lost
    if settings["consumer"] == "subscribe":
        allowed |= _REBALANCED
    if ww_edges:
        allowed |= _READ_CYCLES
    if producer == "plain":
        allowed |= {"duplicate", "nonmonotonic-send", "int-nonmonotonic-send", "zombie-write", "log-nonlinearizable"}
        allowed |= {"sequence-gap", "sequence-duplicate"}
    if settings.get("isolation") == "read_uncommitted":
        allowed |= {"G1a", "precommitted-read"} | _READ_CYCLES
    else:
        forbidden |= {"read-beyond-lso"} | ({"torn-transaction"} if producer == "transactional" else set())
    if producer == "transactional" and settings["consumer"] == "subscribe":
        forbidden.add("consumed-twice")
    forbidden |= _OF_WORKERS[worker]
    return frozenset(forbidden - allowed)
