"""The handler of one topic and its settings. A function that the worker could not run is refused here, before any message."""

from __future__ import annotations

import functools
import inspect
import math
from collections.abc import Awaitable, Callable, Mapping
from numbers import Real
from typing import Any, Protocol

import attrs

from tautolog.worker.decoders.hints import signature
from tautolog.worker.decoders.schema_registry import SchemaRegistry
from tautolog.worker.errors import Reject, Retry, UsageError
from tautolog.worker.message import Message
from tautolog.worker.steps import Step
from tautolog.worker.subscription.limits import ConcurrencyLimit, RateLimit
from tautolog.worker.subscription.retries import RetryPolicy
from tautolog.worker.subscription.schedule import Schedule

Handler = Callable[[Any], Awaitable[None] | None]


class Breaker(Protocol):
    """The interface of `outages.CircuitBreaker`, which cannot be imported here because its jobs refer to their subscription."""

    is_probing: bool
    threshold: float

    def failed(self, job: Any, reason: str, trace: BaseException | None) -> float: ...

    def holds_back(self, job: Any, limit: Callable[[Any], float], run: Callable[[Any], None]) -> bool: ...

    def ended(self, job: Any) -> None: ...


@attrs.frozen(kw_only=True)
class Subscription:
    """One topic and the handler of its messages. The fields are the arguments of `Worker.on`.

    `is_async` is True if the handler is an async function. A plain function runs in a thread, so that it may block.
    `outer` and `inner` are the steps around each attempt, which `running/chain.py` adds, like the `breaker` for
    `wait_on`. It also adds `concurrency_limit` and `rate_limit`, which have the state of one run. `local_types` is for
    `decoders/hints.py`. `has_due_topic` is set when the worker starts. It can outlast `delayed=True`
    (`delay/delays.py`). `targets` are the topics of its routes, which the worker creates. `schedule` is set by
    `Worker.every`.
    """

    topic: str
    handler: Handler
    policy: RetryPolicy
    dead_letter: str
    batch: int | None = None
    id: Callable[[Message], object] | None = None
    decode: Callable[[bytes], object] | SchemaRegistry | None = None
    timeout: float | None = None
    priority: int = 0
    processes: int | None = None
    concurrency: int | None = None
    rate: float | None = None
    local_types: Mapping[str, Any] = attrs.Factory(dict)
    delayed: bool | None = None
    has_due_topic: bool = False
    expires_after: float | None = None
    invalid_wait: float = 0.0
    schedule: Schedule | None = None
    targets: tuple[str, ...] = ()
    outer: tuple[Step, ...] = ()
    inner: tuple[Step, ...] = ()
    breaker: Breaker | None = None
    concurrency_limit: ConcurrencyLimit | None = None
    rate_limit: RateLimit | None = None
    is_async: bool = attrs.field(init=False)
    awaits: bool = attrs.field(init=False)
    """Whether the function inside of all decorators is async. It decides which kind of connection the handler gets."""

    @is_async.default
    def _is_async(self) -> bool:
        return inspect.iscoroutinefunction(_function_of(self.handler))

    @awaits.default
    def _awaits(self) -> bool:
        return inspect.iscoroutinefunction(_function_of(inspect.unwrap(_function_of(inspect.unwrap(self.handler)))))

    @property
    def is_probing(self) -> bool:
        """Whether the jobs are held back because a dependency of the handler is down."""
        return self.breaker is not None and self.breaker.is_probing

    def __attrs_post_init__(self) -> None:
        problem = _problem(self.handler, "a list of messages" if self.batch else "a message")
        if inspect.isclass(self.handler):
            problem = "is a class: give a function, or an object that can be called"
        if problem:
            raise UsageError(f"the handler of topic {self.topic} {problem}")
        if self.id is not None:
            problem = _problem(self.id, "a message")
            if not problem and inspect.iscoroutinefunction(_function_of(self.id)):
                problem = "is async: give a plain function"
            if problem:
                raise UsageError(f"id= of topic {self.topic} {problem}")
        if not isinstance(self.priority, int):
            raise UsageError(f"priority= of topic {self.topic} must be a whole number")
        self._check_limits()
        is_function = self.decode is not None and not isinstance(self.decode, SchemaRegistry)
        if is_function and (problem := _problem(self.decode, "the bytes of a value")):
            raise UsageError(f"decode= of topic {self.topic} {problem}")
        timeout: object = self.timeout  # not every caller checks types
        if timeout is not None and not (isinstance(timeout, int | float) and timeout > 0):
            raise UsageError(f"timeout= of topic {self.topic} must be a number of seconds above 0, or a timedelta")

    def _check_limits(self) -> None:
        if self.processes is not None and (type(self.processes) is not int or self.processes < 1):
            raise UsageError(f"processes= of topic {self.topic} must be a number of at least 1")
        if self.concurrency is not None and (type(self.concurrency) is not int or self.concurrency < 1):
            raise UsageError(f"concurrency= of topic {self.topic} must be a whole number of at least 1")
        if self.processes and self.concurrency and self.processes > self.concurrency:
            raise UsageError(
                f"processes= of topic {self.topic} is above its concurrency={self.concurrency}, "
                "so some processes would always be idle: remove concurrency=, because processes= is a limit, too"
            )
        rate: object = self.rate  # not every caller checks types
        is_valid = not isinstance(rate, bool) and isinstance(rate, Real) and 0 < float(rate) < math.inf
        if rate is not None and not is_valid:
            raise UsageError(
                f"rate= of topic {self.topic} must be a number of attempts per second above 0, not {rate!r}: "
                "write rate=10 / 60 for ten per minute, or None for no limit"
            )


def errors_to_wait_on(topic: str, given: object) -> tuple[type[Exception], ...]:
    """Return the classes of `wait_on=`. Raises `UsageError`."""
    kinds: tuple[Any, ...] = tuple(given) if isinstance(given, tuple | list) else (given,)
    for kind in kinds:
        if not (isinstance(kind, type) and issubclass(kind, Exception)):
            raise UsageError(f"wait_on= of topic {topic} takes an exception class or a tuple of them, not {kind!r}")
        if issubclass(kind, Reject | Retry | ExceptionGroup):
            raise UsageError(
                f"wait_on= of topic {topic} cannot take {kind.__name__}, which has its own meaning: "
                "name the error of the dependency, such as ConnectionError"
            )
    return kinds


def check_middleware(given: Any) -> None:
    """Raise `UsageError` if this is no middleware."""
    problem = _problem(given, "the messages and call_next", 2)
    if not problem and not inspect.iscoroutinefunction(_function_of(given)):
        problem = "is not async, so it cannot wait for the handler"
    if problem:
        raise UsageError(f"a middleware {problem}: write `async def NAME(messages, call_next)`")


def check_lifespan(given: Any) -> None:
    """Raise `UsageError` if this cannot be called with the worker."""
    if problem := _call_problem(given, "the worker"):
        raise UsageError(f"lifespan= {problem}")


def _function_of(given: Any) -> Any:
    """The function whose code a call runs."""
    while isinstance(given, functools.partial):
        given = given.func
    if inspect.isroutine(given) or inspect.iscoroutinefunction(given) or not callable(given):
        return given
    return type(given).__call__


def _problem(given: Any, argument: str, count: int = 1) -> str | None:
    """The reason why a call with `count` arguments would not run the body of this function."""
    function = _function_of(given)
    # An async wrapper may iterate over the generator inside it. A plain one, such as `contextmanager`, only passes it on.
    body = function if inspect.iscoroutinefunction(function) else inspect.unwrap(function)
    if any(inspect.isgeneratorfunction(one) or inspect.isasyncgenfunction(one) for one in (function, body)):
        return "is a generator, so a call does not execute its body: remove `yield`"
    return _call_problem(given, argument, count)


def _call_problem(given: Any, argument: str, count: int = 1) -> str | None:
    if not callable(given):
        return f"is not a function but {type(given).__name__}"
    try:
        parameters = signature(given, follow_wrapped=False)  # a decorator may add arguments
    except (TypeError, ValueError):  # some built-in functions have no signature
        return None
    try:
        parameters.bind(*[None] * count)
    except TypeError as error:
        return f"cannot be called with {'one argument' if count == 1 else 'two arguments'}, {argument}: {error}"
    return None
