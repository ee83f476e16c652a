"""The compatibility levels of a registry and of its subjects.

A level is enforced only if somebody has chosen it. The default is not, and neither is a level in a file of release 0.6, because clients
set levels by themselves, and that release accepted each version.
"""

from __future__ import annotations

from typing import Any, Final

import attrs

from tautolog.registry.errors import Code, Refused

LEVELS: Final = ("NONE", *(way + more for way in ("BACKWARD", "FORWARD", "FULL") for more in ("", "_TRANSITIVE")))
GLOBAL: Final = ""
"""Stands for the whole registry, in the place of a subject."""
DEFAULT: Final = "BACKWARD"
"""Confluent's default."""


@attrs.define
class Levels:
    """Each attribute has its values by subject. `normalize` is only reported, because this registry always normalizes."""

    reported: dict[str, str] = attrs.Factory(lambda: {GLOBAL: DEFAULT})
    chosen: dict[str, str] = attrs.Factory(dict)
    normalize: dict[str, bool] = attrs.Factory(dict)

    def choose(self, subject: str, level: object) -> None:
        if str(level).upper() not in LEVELS:
            advice = f"choose {', '.join(LEVELS)}"
            raise Refused(Code.INVALID_COMPATIBILITY, f"Invalid compatibility level {level}: {advice}")
        self.reported[subject] = self.chosen[subject] = str(level).upper()

    def reset(self, subject: str) -> None:
        for values in (self.reported, self.chosen, self.normalize):
            values.pop(subject, None)
        self.reported.setdefault(GLOBAL, DEFAULT)

    def has_config(self, subject: str) -> bool:
        return subject in self.reported or subject in self.normalize

    def config(self, subject: str) -> dict[str, Any]:
        """The response to `GET /config`."""
        normalize = self.normalize.get(subject, self.normalize.get(GLOBAL))
        return {"compatibilityLevel": self._reported(subject)} | ({} if normalize is None else {"normalize": normalize})

    def is_enforced(self, subject: str) -> bool:
        return subject in self.chosen or GLOBAL in self.chosen

    def of(self, subject: str) -> str:
        """The level for a check. A subject that reports NONE is never checked."""
        reported = self._reported(subject)
        return reported if reported == "NONE" else self.chosen.get(subject, self.chosen.get(GLOBAL, reported))

    def _reported(self, subject: str) -> str:
        return self.reported.get(subject, self.reported[GLOBAL])
