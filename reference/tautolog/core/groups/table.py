"""The groups of one broker, by id."""

from __future__ import annotations

from typing import TypeVar

from tautolog.core.coordinator.partitioned import Partitioned
from tautolog.core.groups.group import Group
from tautolog.core.runtime.reloading import Part

RELOAD_AFTER_EXCEPTION = Part.GROUPS

G = TypeVar("G", bound=Group)


class Groups(Partitioned[str, Group]):
    """All groups that this broker coordinates."""

    def of_type(self, kind: type[G], group_id: str) -> G | None:
        """Return the group if it has this type."""
        group = self.get(group_id)
        return group if isinstance(group, kind) else None
