"""What a call of a `Cluster` returns."""

from __future__ import annotations

from typing import Any, Final, Literal, NamedTuple, TypeAlias

import attrs

from tautolog.protocol.errors import ErrorCode

Status: TypeAlias = Literal["ok", "refused", "unknown"]
STATUS_OF: Final[dict[str, Status]] = {"ok": "ok", "fail": "refused", "info": "unknown"}
"""By the type of a completion in a history."""


class _RecordFields(NamedTuple):
    topic: str
    partition: int
    key: str | None
    number: int
    offset: int | None


class NumberedRecord(_RecordFields):
    """A record of a `Cluster`. No other record has its `number`.

    Attributes:
        topic, partition, key: as given to `send`.
        number: 1 for the first record that the test has sent, and so on. Those of the background workload start at 1,000,001.
        offset: None until a broker has acknowledged the record.
        value, headers: a text or None, and pairs of a name and such a value. They are not fields of the tuple.

    """

    value: str | None = None
    headers: tuple[tuple[str, str | None], ...] = ()

    def __str__(self) -> str:
        return f"record {self.number}" + (
            "" if self.offset is None else f" at {self.topic}-{self.partition}:{self.offset}"
        )


@attrs.define
class CallResult:
    """What a client saw. A client goes on trying after its call has returned, so `unknown` can change during later calls.

    Attributes:
        status: `ok`, `refused` if the call has certainly had no effect, or `unknown`.
        value: what the call has written or read.
        error: Kafka's error, or another reason why the status is not `ok`.

    """

    status: Status = "unknown"
    value: Any = None
    error: str = ""

    @property
    def ok(self) -> bool:
        """Whether the status is `ok`."""
        return self.status == "ok"

    def __str__(self) -> str:
        value = (", ".join(map(str, self.value)) or "no records") if isinstance(self.value, list) else self.value
        return self.status + (f" ({self.error})" if self.error else "") + ("" if value is None else f": {value}")


def error_name(code: int) -> str:
    """The name of an error code, or an empty text for 0. A newer Kafka may have codes that Tautolog does not know."""
    if not code:
        return ""
    return next((error.name for error in ErrorCode if error == code), f"error {code}")
