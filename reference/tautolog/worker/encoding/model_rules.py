"""What `send` must know of a pydantic model or a pydantic dataclass, beyond what pydantic writes for it.

Most classes need nothing, and pay nothing. The others have one of these:

* A conversion (`read_back.py`), which the receiver would run a second time.
* A default that is not valid (`invalid_defaults.py`), which the receiver would refuse, or take for a value.
"""

from __future__ import annotations

import threading
from contextlib import suppress
from typing import Any, NamedTuple

from tautolog.worker.encoding.invalid_defaults import InvalidDefaults
from tautolog.worker.encoding.read_back import ReadBack, converts
from tautolog.worker.values.core_schemas import all_schemas
from tautolog.worker.values.validation import Validator

_COMPILING = threading.Lock()
"""A `Validator` changes attributes of the classes while it is built, and any thread may send."""


class ModelRules(NamedTuple):
    """The rules of one class. None stands for a rule that it does not need."""

    read_back: ReadBack | None
    invalid_defaults: InvalidDefaults | None


def rules_of(kind: Any) -> ModelRules | None:
    """Return the rules of a class, or None if pydantic's JSON is all that it needs."""
    schema = kind.__pydantic_core_schema__
    if not isinstance(schema, dict):  # the class is not fully defined, so pydantic builds it now, or reports that
        with suppress(Exception):
            schema = dict(schema)
    with _COMPILING:
        read_back = None
        if any(converts(part, config) for part, config in all_schemas(schema, {})):
            with suppress(Exception):  # then no handler can have this class either
                read_back = ReadBack(Validator(kind, {}))
        invalid_defaults = InvalidDefaults.of(schema)
    if read_back is None and invalid_defaults is None:
        return None
    return ModelRules(read_back, invalid_defaults)
