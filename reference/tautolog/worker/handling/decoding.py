"""The step that sets `Message.data`: by `decode=`, by the type in `Message[T]`, or by both in this order.

Each attempt decodes again, so a retry does not see what the attempt before it has changed. A value that does not fit makes only its own
message a dead letter. A decoder that raises `Retry` says nothing about the value, so its message waits and loses no retry.

With `invalid_wait=`, a value that does not fit first waits for a worker with newer code. The wait ends at an age of the
message, so it survives restarts, and many bad messages of one key cost only one wait. The store does not learn of it,
so the next owner of the partition tries at once.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import logging
from collections.abc import Awaitable, Callable
from types import NoneType
from typing import TYPE_CHECKING, Annotated, Any, Literal, NewType, get_args, get_origin

from tautolog.common.extras import how_to_install
from tautolog.worker.clock import now_ms
from tautolog.worker.dead_letters import one_line, reason
from tautolog.worker.decoders.hints import UNIONS, Warn, type_of_values
from tautolog.worker.decoders.schema_registry import SchemaRegistry, UnknownSchemaId
from tautolog.worker.decoders.unknown_schemas import UnknownSchemas
from tautolog.worker.errors import Reject, Retry, UsageError
from tautolog.worker.handling.calls import AttemptFailed
from tautolog.worker.handling.hangs import HANG_SECONDS
from tautolog.worker.handling.times import Times
from tautolog.worker.message import Message, names_with_key
from tautolog.worker.steps import NotNow, Proceed, Step, Unfit
from tautolog.worker.subscription.subscription import Subscription
from tautolog.worker.values.names import name_of

if TYPE_CHECKING:
    from tautolog.worker.values.validation import Validator

log = logging.getLogger("tautolog.worker")

WAIT_SECONDS = 1.0
"""The delay after a `Retry` without `after`."""
REPORT_SECONDS = 60.0
RAW: dict[Any, Callable[[bytes], object]] = {bytes: bytes, str: bytes.decode}
"""How values of `bytes`, `str` and their subtypes are decoded. They are not JSON, as in `encoding/encode.py`."""


def decoding(subscription: Subscription, warn: Warn = log.warning, clock_ms: Callable[[], int] = now_ms) -> Step | None:
    """The step of a subscription, if it needs one. Raises `UsageError` for a type that cannot be decoded."""
    batch = subscription.batch is not None
    kind = type_of_values(subscription.handler, subscription.local_types, subscription.topic, batch=batch, warn=warn)
    if kind is not Any and subscription.schedule:
        raise UsageError(f"the handler of schedule {subscription.schedule.name} gets a tick: write `tick: Tick`")
    if kind is not Any or subscription.decode is not None:
        return Decoding(subscription, kind, Times(clock_ms))
    if subscription.invalid_wait:
        raise UsageError(
            f"invalid_wait= of topic {subscription.topic} has nothing to validate: "
            "give the handler a type, as in Message[Order], or decode="
        )
    return None


class Decoding:
    """Decodes the values of one topic as `kind`."""

    def __init__(self, subscription: Subscription, kind: Any, times: Times) -> None:
        self._subscription = subscription
        self._times = times
        self._topic = subscription.topic
        self._kind = kind
        self._seconds = min(subscription.timeout or HANG_SECONDS, HANG_SECONDS)
        choices = get_args(kind) if get_origin(kind) in UNIONS else (kind,)
        others = [one for one in choices if one is not NoneType]
        self._optional = kind is Any or len(others) < len(choices)
        self._decode = subscription.decode
        self._policy = subscription.policy
        self._may_be_text = False
        if self._decode is None:
            classes = [one for one in _classes(kind) if one is not NoneType]
            self._may_be_text = any(issubclass(one, str) for one in classes)
            self._decode = next(
                (RAW[raw] for raw in RAW if classes and all(issubclass(one, raw) for one in classes)), None
            )
        self._validator = None if kind is Any else _validator(subscription, kind)
        self._next_report = 0.0
        self._unknown_schemas = UnknownSchemas()

    async def __call__(self, messages: list[Message], proceed: Proceed) -> None:
        """Decode all messages of an attempt, and then continue it."""
        unfit = {}
        awaited_schema = None
        for message in messages:
            try:
                message.data = self._tombstone() if message.value is None else await self._value(message, message.value)
            except Retry as retry:
                raise self._not_now(retry) from None
            except UnknownSchemaId as error:  # the loop goes on, so that all ids of a batch wait at the same time
                if self._unknown_schemas.should_wait(error.schema_id, message):
                    awaited_schema = error.schema_id
                unfit[message] = str(error)
            except Reject as error:
                unfit[message] = str(error) or reason(error)
            except (Exception, SystemExit) as error:  # noqa: BLE001  # a decoder or a validator of the user
                if self._policy.waits_on(error):
                    raise AttemptFailed(error) from None
                unfit[message] = f"the value cannot be decoded: {reason(error)}"
        if awaited_schema is not None:
            raise self._not_now(Retry(f"the schema registry has no schema {awaited_schema} yet"))
        if unfit:
            raise self._refusal(unfit)
        await proceed()

    def _refusal(self, unfit: dict[Message, str]) -> Unfit | NotNow:
        """Give up the invalid messages that are too old for `invalid_wait=`, or else let all wait."""
        limit = self._subscription.invalid_wait
        ages = {message: self._times.age(self._subscription, message) for message in unfit}
        # A timestamp that is far ahead must not hold the key until then.
        if old := {message: why for message, why in unfit.items() if abs(ages[message]) >= limit}:
            return Unfit(old)
        first, why = next(iter(unfit.items()))
        seconds = limit - ages[first]
        text = "%s is invalid, and waits up to %.0f s for a newer worker: %s"
        left = min(seconds, self._times.seconds_left(self._subscription, [first]))
        self._report(text, names_with_key([first]), left, one_line(why))
        return NotNow(one_line(why), max(seconds, WAIT_SECONDS))

    async def _value(self, message: Message, value: bytes) -> object:
        decode, validator = self._decode, self._validator
        if decode is None:
            assert validator is not None
            if self._may_be_text and not _is_json(value):  # as in `Message[int | str]`
                return validator.from_python(value.decode())
            return validator.from_json(value)
        if isinstance(decode, SchemaRegistry):
            decoded = await decode.read(value, message.headers, topic=self._topic)
            return decoded.value if validator is None else validator.from_registry(decoded.content)
        if inspect.isawaitable(found := decode(value)):
            found = await self._in_time(found)
        return found if validator is None else validator.from_python(found)

    async def _in_time(self, decoding: Awaitable[object]) -> object:
        """Wait for an async decoder. Neither the timeout of the handler nor `/health` would notice that it hangs."""
        try:
            async with asyncio.timeout(self._seconds) as limit:
                return await decoding
        except TimeoutError:
            if limit.expired():
                raise Retry(f"decode= did not end within {self._seconds:g} s") from None
            raise

    def _tombstone(self) -> object:
        if self._optional:
            return None
        try:
            if self._validator is not None:  # an alias may hide the None
                return self._validator.from_python(None)
        except Reject:
            pass
        raise Reject(
            f"the message has no value: to accept such tombstones, write Message[{name_of(self._kind)} | None]"
        )

    def _not_now(self, retry: Retry) -> NotNow:
        self._report("messages of %s cannot be decoded now, and wait until they can: %s", self._topic, retry)
        return NotNow(str(retry), WAIT_SECONDS if retry.after is None else retry.after)

    def _report(self, text: str, *arguments: object) -> None:
        if (now := asyncio.get_running_loop().time()) >= self._next_report:
            self._next_report = now + REPORT_SECONDS
            log.warning(text, *arguments)


def _is_json(value: bytes) -> bool:
    try:
        json.loads(value)
    except (ValueError, RecursionError):
        return False
    return True


def _classes(kind: Any) -> list[type]:
    """The classes that the values of a type can have."""
    origin, parts = get_origin(kind), get_args(kind)
    if origin is Literal:
        return [type(one) for one in parts]
    if origin in UNIONS:
        return [one for part in parts for one in _classes(part)]
    if origin is Annotated:
        return _classes(parts[0])
    if isinstance(kind, NewType):
        return _classes(kind.__supertype__)
    if type(kind).__name__ == "TypeAliasType":
        return _classes(kind.__value__)
    return [kind if origin is None and isinstance(kind, type) else object]


def _validator(subscription: Subscription, kind: Any) -> Validator | None:
    """Return None for a class that only the function `decode` knows, such as one of Protobuf."""
    what = f"the handler of topic {subscription.topic} takes Message[{name_of(kind)}]"
    try:
        from tautolog.worker.values.validation import UnknownType, Validator  # noqa: PLC0415  # others need no pydantic
    except ImportError:
        raise UsageError(f"{what}, which needs pydantic 2: {how_to_install('worker')}") from None
    try:
        return Validator(kind, subscription.local_types)
    except UnknownType as error:
        if subscription.decode is None or isinstance(subscription.decode, SchemaRegistry):
            advice = "use a pydantic model, a dataclass or an attrs class, or give a function as decode="
            raise UsageError(f"{what}, which cannot be decoded: {error}; {advice}") from None
        return None
    except Exception as error:  # noqa: BLE001  # annotations are code of the user
        raise UsageError(f"{what}, which cannot be decoded: {str(error).splitlines()[0]}") from None
