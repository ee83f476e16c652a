"""Names a type in a message for the user. It needs no pydantic."""

from __future__ import annotations

import re
from typing import Any


def name_of(kind: Any) -> str:
    """A type as a programmer writes it.

    >>> from decimal import Decimal
    >>> name_of(Decimal), name_of(list[Decimal] | None)
    ('Decimal', 'list[Decimal] | None')
    """
    return kind.__name__ if isinstance(kind, type) else re.sub(r"(?:[A-Za-z_<][\w>]*\.)+", "", str(kind))
