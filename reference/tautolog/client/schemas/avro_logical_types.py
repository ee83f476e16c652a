"""Converts Avro's logical types. A conversion is exact, or the value stays as it was written.

fastavro has one table of conversions for the whole process. The application may use fastavro, too, so our types have
the prefix `OWN`, and its types stay as they are.
"""

from __future__ import annotations

import datetime as dt
import decimal
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from fastavro.read import LOGICAL_READERS

from tautolog.client.schemas.values import TimeNumber

OWN: Final = "tautolog-"
_MAX_SCALE: Final = 10_000
"""The text of a decimal has a digit for each unit of its scale."""
_EXACT: Final = decimal.Context(prec=decimal.MAX_PREC, Emax=decimal.MAX_EMAX)
_DAY_MICROSECONDS: Final = 86_400_000_000
_EXACT_IN_FASTAVRO: Final = frozenset(
    {"date", "uuid", "timestamp-millis", "timestamp-micros", "local-timestamp-millis", "local-timestamp-micros"}
)
"""It makes 30 days of a duration's month, rounds a decimal, and takes a negative time for one after midnight."""


def register(kind: str, name: str, convert: Callable[..., Any]) -> str:
    """Add a conversion for a type of Avro, and return its `logicalType`. It gets the value and two schemas."""
    LOGICAL_READERS[f"{kind}-{OWN}{name}"] = convert
    return f"{OWN}{name}"


def _or_as_written(convert: Callable[..., Any], value: Any, *schemas: Any) -> Any:
    """Python has no time after the year 9999, for example, so such a value stays a number."""
    try:
        return convert(value, *schemas)
    except (ArithmeticError, LookupError, TypeError, ValueError):
        return TimeNumber(value) if isinstance(value, int) else value


def _decimal(data: bytes, schema: Any, _reader: Any) -> decimal.Decimal | bytes:
    """Keep the digits beyond the precision, as Java does, because not every writer checks it."""
    scale = schema.get("scale", 0)
    if schema["precision"] < 1 or abs(scale) > _MAX_SCALE:
        return data
    return decimal.Decimal(int.from_bytes(data, signed=True)).scaleb(-scale, _EXACT)


def _time(unit_microseconds: int, number: int, *_: Any) -> dt.time | int:
    microseconds = number * unit_microseconds
    if not 0 <= microseconds < _DAY_MICROSECONDS:
        return number
    return (dt.datetime.min + dt.timedelta(microseconds=microseconds)).time()  # noqa: DTZ901  # the time has no zone


def _register_all() -> None:
    conversions = {
        key: convert for key, convert in LOGICAL_READERS.items() if key.partition("-")[2] in _EXACT_IN_FASTAVRO
    }
    conversions["bytes-decimal"] = conversions["fixed-decimal"] = _decimal
    conversions["int-time-millis"] = partial(_time, 1000)
    conversions["long-time-micros"] = partial(_time, 1)
    for key in ("long-timestamp-nanos", "long-local-timestamp-nanos"):
        conversions[key] = lambda number, *_: TimeNumber(number)
    for key, convert in conversions.items():
        kind, _, name = key.partition("-")
        register(kind, name, partial(_or_as_written, convert))


_register_all()
