"""The form in which pydantic is told to leave fields out."""

from __future__ import annotations

from typing import Any, Final

Exclusions = dict[Any, Any]
"""The argument `exclude`: True or further exclusions, by the name of a field, a key or an index."""

ALL_KEYS: Final = "__all__"
"""pydantic would apply the exclusions of this key to each value of its dictionary."""
SCALARS: Final = frozenset({str, int, float, bool, bytes, type(None)})
"""The most frequent types that have no parts."""
