"""The function `once`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any, Generic, TypeVar, overload

from tautolog.worker.idempotency import transactions
from tautolog.worker.idempotency.block import Block
from tautolog.worker.message import Message

New = TypeVar("New")
Data = TypeVar("Data")


class Once(Generic[New]):
    """The result of `once`, for `with` or `async with`."""

    def __init__(self, block: Block, connection: object) -> None:
        self._plain = _plain(block, connection)
        self._awaited = _awaited(block, connection)

    def __bool__(self) -> bool:
        raise TypeError("once is a context manager: write `with once(…) as is_new:`, and `if is_new:` inside it")

    def __enter__(self) -> New:
        new: New = self._plain.__enter__()
        return new

    def __exit__(self, *failure: Any) -> bool | None:  # noqa: PYI036  # they are only passed on
        return self._plain.__exit__(*failure)

    async def __aenter__(self) -> New:
        new: New = await self._awaited.__aenter__()
        return new

    async def __aexit__(self, *failure: Any) -> bool | None:  # noqa: PYI036  # same
        return await self._awaited.__aexit__(*failure)


@overload
def once(message: Message[Any], connection: object, *, step: str = "") -> Once[bool]: ...
@overload
def once(message: list[Message[Data]], connection: object, *, step: str = "") -> Once[list[Message[Data]]]: ...
def once(message: Message[Any] | list[Message[Any]], connection: object, *, step: str = "") -> Once[Any]:
    """Open a transaction on your own PostgreSQL connection, and record the message in it.

    In `with once(message, connection) as is_new:`, put the writes under `if is_new:`, which is false if an earlier delivery has committed
    this block. The end of the block commits, and an exception rolls back. In the block, `worker.send` needs `transaction=`.

    Args:
        message: The message being handled. For a list of messages, the block gets the list of those that are new.
        connection: Django's `connection` or `connections[ALIAS]`, a psycopg connection, or an SQLAlchemy session or connection. It must
            not be in a transaction. If it is async, use `async with`.
        step: The name of this block, if a handler has several. It must be the same in each attempt.

    """
    return Once(Block(message, step), connection)


@contextmanager
def _plain(block: Block, connection: object) -> Iterator[Any]:
    with block.running(), transactions.plain(connection, block) as new:
        yield new


@asynccontextmanager
async def _awaited(block: Block, connection: object) -> AsyncIterator[Any]:
    with block.running():
        async with transactions.awaited(connection, block) as new:
            yield new
