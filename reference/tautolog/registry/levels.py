"""The compatibility levels that users and clients have chosen for a registry and for its subjects."""

from __future__ import annotations

from typing import Final

from tautolog.registry.errors import Code, Refused
from tautolog.registry.tables import Table

LEVELS: Final = ("NONE", *(way + more for way in ("BACKWARD", "FORWARD", "FULL") for more in ("", "_TRANSITIVE")))
GLOBAL: Final = ""
"""Stands for the whole registry, in the place of a subject."""
DEFAULT: Final = "BACKWARD"
"""Confluent's default."""


class Levels:
    """Both tables have their values by subject. `normalize` is only reported: this registry always normalizes."""

    def __init__(self) -> None:
        self.chosen: Table[str, str] = Table()
        self.normalize: Table[str, bool] = Table()

    def choose(self, subject: str, level: object) -> None:
        if str(level).upper() not in LEVELS:
            advice = f"choose {', '.join(LEVELS)}"
            raise Refused(Code.INVALID_COMPATIBILITY, f"Invalid compatibility level {level}: {advice}")
        self.chosen.put(subject, str(level).upper())

    def reset(self, subject: str) -> None:
        self.chosen.put(subject, None)
        self.normalize.put(subject, None)

    def has_config(self, subject: str) -> bool:
        return subject == GLOBAL or subject in self.chosen or subject in self.normalize

    def chosen_for(self, subject: str) -> str | None:
        """The level of the subject, or else that of the registry."""
        return self.chosen.get(subject, self.chosen.get(GLOBAL))

    def normalizes(self, subject: str) -> bool | None:
        return self.normalize.get(subject, self.normalize.get(GLOBAL))
