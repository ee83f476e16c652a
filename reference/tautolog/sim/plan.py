"""Plans: a failed run as one JSON object, so that anybody can run it again.

A plan has the seed, the settings of the run, the workload, and the faults with their times. The same plan gives the same run, and
`digest` proves it. A plan has no time of day in it.
"""

from __future__ import annotations

import json
import math
import re
import zlib
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import attrs

from tautolog.sim.events import EVENTS
from tautolog.sim.faults import FAULTS, LASTING, NAMES, OPTIONAL, Fault
from tautolog.sim.roles import ROLES
from tautolog_files import UnreadableError, read_json

VERSION: Final = 1
_FORMER_KINDS: Final = {"isolate": "cut-off", "disk-full": "fill-disk", "sync-error": "fail-sync"}
"""The plans that releases up to 0.13 have stored call these faults by other names."""
_DIGEST: Final = re.compile(r"[0-9a-f]*", re.ASCII)
_LEAST_AMOUNTS: Final = {"clock-drift": -999_999, "clock-back": -math.inf, "clock-jump": -math.inf}
"""The kinds of faults whose amount can be negative. A clock that drifts by -1,000,000 parts per million stands still."""
MOST_AMOUNT: Final = 1 << 40
"""The limit of an amount in both directions. A clock can jump by 34 years, and its time still fits into the records."""


class PlanError(ValueError):
    """A plan cannot be used. The text is one sentence for the user."""


@attrs.frozen
class Plan:
    """Everything that decides a run."""

    seed: int
    faults: Sequence[Fault] = ()
    settings: Mapping[str, Any] = attrs.field(factory=dict)
    """The settings of the run."""
    without: Sequence[str] = ()
    """The protections of the broker that are switched off."""
    workload: Mapping[str, Any] = attrs.field(factory=dict)
    """The program that runs: a test, or a profile of `tautolog simulate`."""
    digest: str = ""
    """A hash of the run, in lower-case hexadecimal digits. Empty if no run has been made."""

    def as_json(self) -> dict[str, Any]:
        """The object that `write` writes."""
        return {
            "version": VERSION,
            "seed": self.seed,
            "settings": dict(self.settings),
            "without": list(self.without),
            "workload": dict(self.workload),
            "faults": [fault.as_json() for fault in self.faults],
            "digest": self.digest,
        }

    def text(self) -> str:
        """The content of a file that `read` returns as an equal plan."""
        return json.dumps(self.as_json(), indent=2) + "\n"

    def with_checksums(self) -> Plan:
        """This plan with the setting `checksums`, which has a checksum of each entry that decides the run."""
        return attrs.evolve(self, settings={**self.settings, "checksums": self._checksums()})

    def with_guarantee(self, guarantee: str | None) -> Plan:
        """This plan with the setting `guarantee`, which its run has broken. None removes the setting."""
        others = {name: value for name, value in self.settings.items() if name != "guarantee"}
        return attrs.evolve(self, settings=others if guarantee is None else {**others, "guarantee": guarantee})

    def edited(self) -> list[str] | None:
        """The entries that were changed, added or removed after `with_checksums`. None if the plan has no checksums.

        >>> plan = Plan(0, workload={"seconds": 2}).with_checksums()
        >>> attrs.evolve(plan, seed=1, workload={}).edited()
        ['seconds', 'seed']
        """
        before, now = self.settings.get("checksums"), self._checksums()
        if before is None:
            return None
        return sorted(name for name in {*before, *now} if before.get(name) != now.get(name))

    def _checksums(self) -> dict[str, str]:
        data = self.as_json()
        entries = {**self.settings, **self.workload} | {name: data[name] for name in ("seed", "without", "faults")}
        return {
            name: _checksum(value)
            for name, value in entries.items()
            if name not in {"checksums", "guarantee", "tautolog"}
        }


def _checksum(entry: Any) -> str:
    return f"{zlib.crc32(json.dumps(entry).encode()):08x}"


def read(path: Path) -> Plan:
    """Load a plan from a file. Raises `PlanError` if it is not one."""
    try:
        return from_json(read_json(path))
    except UnreadableError as error:
        raise PlanError(f"plan {error}") from error
    except PlanError as error:
        raise PlanError(f"plan {path}: {error}") from error


def from_json(data: Any) -> Plan:
    """The plan in a JSON object. Raises `PlanError` with the first field that is wrong.

    >>> from_json({"version": 7})
    Traceback (most recent call last):
        ...
    tautolog.sim.plan.PlanError: has version 7, but this version of Tautolog reads version 1; replay it with the release that saved it
    """
    if not isinstance(data, dict) or "version" not in data:
        raise PlanError("is not a plan: it has no 'version'")
    version = json.dumps(data["version"])
    if version != str(VERSION):
        raise PlanError(
            f"has version {version}, but this version of Tautolog reads version {VERSION}; replay it with the release that saved it"
        )

    def field(name: str, kind: type, valid: Callable[[Any], bool] = lambda _: True) -> Any:
        value = data.get(name)
        if type(value) is not kind or not valid(value):
            raise PlanError(f"has a wrong {name!r}: {json.dumps(value)}")
        return value

    plan = Plan(
        seed=field("seed", int, lambda seed: seed >= 0),
        faults=tuple(map(_fault, field("faults", list))),
        settings=field("settings", dict),
        without=tuple(field("without", list, lambda names: all(type(name) is str for name in names))),
        workload=field("workload", dict),
        digest=field("digest", str, lambda text: _DIGEST.fullmatch(text) is not None),
    )
    checksums = plan.settings.get("checksums")
    if isinstance(checksums, dict) and checksums.get("faults") == _checksum(data["faults"]):
        # The faults are as they were saved. A translated name must not make them look edited.
        checksums = checksums | {"faults": _checksum(plan.as_json()["faults"])}
        return attrs.evolve(plan, settings={**plan.settings, "checksums": checksums})
    return plan


def _fault(data: Any) -> Fault:
    names = {field.name for field in attrs.fields(Fault)} - OPTIONAL.keys()
    if not isinstance(data, dict) or data.keys() - OPTIONAL.keys() != names:
        raise PlanError(f"has a fault that does not have the fields {', '.join(sorted(names))}: {json.dumps(data)}")
    kind = NAMES.key(data["kind"]) or _FORMER_KINDS.get(str(data["kind"]).replace("_", "-"))
    if kind is None:
        raise PlanError(f"has a fault of an unknown kind: {json.dumps(data['kind'])}")
    numbers = [data["at_ms"], data["for_ms"], data["amount"]]
    targets = data["target"]
    least = _LEAST_AMOUNTS.get(kind, 0)
    if any(type(number) is not int for number in numbers) or min(numbers[:2]) < 0 or data["amount"] < least:
        raise PlanError(f"has a fault with a wrong time or amount: {json.dumps(data)}")
    if abs(data["amount"]) > MOST_AMOUNT:
        raise PlanError(f"has a fault whose amount exceeds the limit of {MOST_AMOUNT}: {json.dumps(data)}")
    kinds = [type(target) for target in targets] if isinstance(targets, list) else []
    if kinds != [str] * FAULTS[kind].targets or any(one[:1] == "@" and one not in ROLES for one in targets):
        raise PlanError(f"has a fault with a wrong target: {json.dumps(data)}")
    for name, default in OPTIONAL.items():
        value = data.get(name, default)
        if type(value) is not type(default) or (type(value) is int and value < 0):
            raise PlanError(f"has a fault with a wrong {name!r}: {json.dumps(data)}")
    fault = Fault(**{**data, "kind": kind, "target": tuple(targets)})
    if fault.on and fault.on not in EVENTS:
        raise PlanError(f"has a fault that waits for an unknown event: {json.dumps(fault.on)}")
    if fault.lasting and fault.kind not in LASTING:
        raise PlanError(f"has a lasting {fault.kind}, but only these faults can last: {NAMES.listed(LASTING)}")
    return fault
