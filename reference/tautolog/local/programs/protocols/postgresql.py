"""Answers a statement of PostgreSQL with a deadlock, if that statement can wait for the lock on a row.

The server is asked to run a cursor that does not exist. That fails where a deadlock would: after Parse, Bind and Describe have
succeeded. So the server itself aborts the transaction, and skips a pipeline up to its next Sync.
"""

from __future__ import annotations

import re
import struct
from typing import Final

from tautolog.local.programs.protocols.parser import Parser

ENCRYPTION_REQUESTS: Final = frozenset(struct.pack(">IHH", 8, 1234, code) for code in (5679, 5680))
"""SSLRequest and GSSENCRequest."""
CURSOR: Final = b"tautolog_injected_deadlock"
_DEADLOCK: Final = (
    b"SERROR\0VERROR\0C40P01\0Mdeadlock detected\0HSee server log for query details.\0RDeadLockReport\0\0"
)
_MOST_BYTES: Final = 1 << 30
_PRELUDE: Final = re.compile(
    rb"(?is)(?:\s|--[^\n]*\n|/\*(?:(?!/\*|\*/).)*\*/|(?:BEGIN|START\s+TRANSACTION|SAVEPOINT)\b[\w\s,]*;)*+"
)
"""What may precede the statement: comments, and the statements with which drivers begin a transaction."""
_QUOTED: Final = re.compile(rb"""(?s)'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/""")
_WRITE: Final = rb"(?:INSERT\s+INTO|UPDATE|DELETE\s+FROM|MERGE\s+INTO)\b"
_LOCKING: Final = re.compile(
    rb"(?is)WITH\b[^;]*[()]\s*%b|(?:SELECT|WITH)\b[^;]*\bFOR\s+(?:NO\s+KEY\s+)?UPDATE\s*(?:;|$)" % _WRITE
)


def locks_rows(statement: bytes) -> bool:
    """Whether it is certain that the first statement of a text can wait for the lock on a row.

    >>> locks_rows(b"update stock set n = 1"), locks_rows(b"SELECT 1 FROM stock FOR UPDATE SKIP LOCKED")
    (True, False)
    """
    if re.match(_WRITE, statement, re.IGNORECASE):
        return True
    has_plain_quotes = not re.search(rb"\\|\$\D", statement)  # no escapes and no dollar quotes
    return has_plain_quotes and bool(_LOCKING.match(_QUOTED.sub(b" ", statement)))


def _split_prelude(text: bytes) -> tuple[bytes, bytes]:
    prelude = _PRELUDE.match(text)
    assert prelude is not None
    return prelude[0], text[prelude.end() :]


def _message(kind: bytes, body: bytes) -> bytes:
    return kind + (len(body) + 4).to_bytes(4) + body


class _Messages:
    """One direction of a connection. The first message of a client has no type, so its size comes `offset` = 0 bytes into it."""

    def __init__(self, offset: int) -> None:
        self.has_given_up = False
        self._offset = offset
        self._rest = bytearray()

    def add(self, data: bytes) -> list[bytes]:
        """Return the messages that these bytes complete. After an impossible size, return all bytes."""
        rest, found = self._rest, []
        rest += data
        while rest and (self.has_given_up or len(rest) >= self._offset + 4):
            size = int.from_bytes(rest[self._offset : self._offset + 4])
            self.has_given_up |= not 4 <= size <= _MOST_BYTES
            end = len(rest) if self.has_given_up else self._offset + size
            if end > len(rest):
                break
            found.append(bytes(rest[:end]))
            del rest[:end]
            self._offset = 1
        return found


class PostgresqlParser(Parser):
    """Only whole messages pass. Of several statements that arrive together, the first that locks rows is refused."""

    error = "a deadlock (40P01)"

    def __init__(self) -> None:
        super().__init__()
        self._requests, self._responses = _Messages(0), _Messages(1)
        self._locking_statements: set[bytes] = set()
        self._locking_portals: set[bytes] = set()
        """The portals of such statements, until their first Execute."""
        self._refused: list[bytes] = []

    def request(self, data: bytes) -> bytes:
        messages, self.can_refuse = self._requests.add(data), False
        for index, message in enumerate([] if self._requests.has_given_up else messages):
            if (failing := self._follow(message)) and not self.can_refuse:
                self.can_refuse, self._refused = True, [*messages[:index], failing, *messages[index + 1 :]]
        return b"".join(messages)

    def refuse(self) -> bytes:
        return b"".join(self._refused)

    def response(self, data: bytes) -> bytes:
        messages = self._responses.add(data)
        return b"".join(
            _message(b"E", _DEADLOCK) if message.startswith(b"E") and CURSOR in message else message
            for message in messages
        )

    def _follow(self, message: bytes) -> bytes | None:
        """Return a message that fails in the place of this one, if this one executes a statement that locks rows."""
        match message[:1], *message[5:].split(b"\0", 2):
            case b"Q", text, *_:
                prelude, statement = _split_prelude(text)
                if locks_rows(statement):
                    return _message(b"Q", b"%bCLOSE %b\0" % (prelude, CURSOR))
            case b"P", name, text, *_:
                _mark(self._locking_statements, name, is_member=locks_rows(_split_prelude(text)[1]))
            case b"B", portal, name, *_:
                _mark(self._locking_portals, portal, is_member=name in self._locking_statements)
            case b"C", name, *_ if name.startswith(b"S"):
                self._locking_statements.discard(name[1:])
            case b"E", portal, *_ if portal in self._locking_portals:
                self._locking_portals.remove(portal)
                return _message(b"E", CURSOR + bytes(5))
        return None


def _mark(names: set[bytes], name: bytes, *, is_member: bool) -> None:
    if is_member:
        names.add(name)
    else:
        names.discard(name)
