"""Answers writes to Redis with READONLY, as a primary does that a failover has made a replica.

Redis executes the commands of one read without a pause, so all writes among them are refused, and the reads are executed. In the place
of each write, the server gets an unknown command. That fails at the same step as a write on a replica, and so it also aborts a MULTI.

Nothing is refused beside a command whose effect is unknown, such as a script, because a replica might have refused that too.

The errors end on the same connection, so the test misses a client that stays with a demoted server.
"""

from __future__ import annotations

import re
import secrets
from typing import Final

from tautolog.local.programs.protocols.parser import Parser

_WRITES: Final = b"""
    append bitfield bitop blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin copy decr decrby del expire expireat flushall
    flushdb geoadd geosearchstore getdel getex getset hdel hincrby hincrbyfloat hmset hset hsetnx incr incrby incrbyfloat linsert lmove
    lmpop lpop lpush lpushx lrem lset ltrim move mset msetnx persist pexpire pexpireat pfadd pfmerge psetex rename renamenx restore rpop
    rpoplpush rpush rpushx sadd sdiffstore set setbit setex setnx setrange sinterstore smove spop srem sunionstore unlink xack xadd
    xautoclaim xclaim xdel xreadgroup xtrim zadd zdiffstore zincrby zinterstore zmpop zpopmax zpopmin zrangestore zrem zremrangebylex
    zremrangebyrank zremrangebyscore zunionstore
"""
_OTHERS: Final = b"""
    auth client discard echo exec hello info multi ping publish select time unwatch watch
    bitcount bitpos dbsize exists geodist geopos geosearch get getbit getrange hexists hget hgetall hkeys hlen hmget hscan hstrlen hvals
    keys lindex llen lpos lrange mget pfcount pttl scan scard sdiff sinter sismember smembers smismember srandmember sscan strlen sunion
    ttl type xlen xpending xrange xread xrevrange zcard zcount zmscore zrange zrangebylex zrangebyscore zrank zrevrange zrevrangebyscore
    zrevrank zscan zscore
"""
WRITES: Final = frozenset(_WRITES.split())
ALLOWED_ON_REPLICAS: Final = frozenset(_OTHERS.split())
READONLY: Final = b"-READONLY You can't write against a read only replica.\r\n"
_HEADER: Final = re.compile(rb"([*$])(\d{1,10})\r\n")
_PART_OF_HEADER: Final = re.compile(rb"([*$]\d{0,10}\r?)?")


class RedisParser(Parser):
    """Only whole commands pass. It gives up at a command that is no array of strings."""

    error = "READONLY"
    can_last = True

    def __init__(self) -> None:
        super().__init__()
        self._has_given_up = False
        self._unsent = bytearray()
        self._commands: list[tuple[bytes, bytes]] = []
        """The names and the bytes of the commands that `request` has last returned."""
        self._unknown = f"tautolog-{secrets.token_hex(8)}".encode()
        """The name of the unknown command. It is random, so that no stored value looks like its error."""
        self._awaited_errors = 0
        self._part_of_line = b""

    def request(self, data: bytes) -> bytes:
        self.can_refuse, self._commands = False, []
        if self._has_given_up:
            return data
        self._unsent += data
        try:
            while command := _take_command(self._unsent):
                self._commands.append(command)
        except ValueError:
            self._has_given_up = True
            return b"".join([*(command for _, command in self._commands), self._unsent])
        self.can_refuse = _can_refuse([name for name, _ in self._commands])
        return b"".join(command for _, command in self._commands)

    def refuse(self) -> bytes:
        unknown = b"*1\r\n$%d\r\n%b\r\n" % (len(self._unknown), self._unknown)
        self._awaited_errors += sum(name in WRITES for name, _ in self._commands)
        return b"".join(unknown if name in WRITES else command for name, command in self._commands)

    def response(self, data: bytes) -> bytes:
        """Each reply ends with a line break, so holding back an incomplete line delays no reply."""
        if not self._awaited_errors:
            return data
        lines, end, rest = (self._part_of_line + data).rpartition(b"\n")
        lines, count = re.subn(rb"(?im)^-.*%b.*\n" % self._unknown, READONLY, lines + end)
        self._awaited_errors -= count
        self._part_of_line = rest if self._awaited_errors else b""
        return lines if self._awaited_errors else lines + rest


def _can_refuse(names: list[bytes]) -> bool:
    """A replica has another error for an EXEC if it has queued writes while it was the primary."""
    steps = [name for name in names if name in {b"multi", b"exec"}]
    is_known = set(names) <= WRITES | ALLOWED_ON_REPLICAS and steps[:1] != [b"exec"]
    return is_known and not WRITES.isdisjoint(names)


def _take_command(unsent: bytearray) -> tuple[bytes, bytes] | None:
    """Remove the first command if it is complete, and return its name and its bytes. Raise `ValueError` for other data."""
    if (array := _header(unsent, 0, b"*")) is None:
        return None
    (count, position), name = array, b""
    for index in range(count):
        if (string := _header(unsent, position, b"$")) is None:
            return None
        size, start = string
        position = start + size + 2
        if position > len(unsent):
            return None
        if not index:
            name = bytes(unsent[start : start + size]).lower()
    command = bytes(unsent[:position])
    del unsent[:position]
    return name, command


def _header(data: bytearray, position: int, kind: bytes) -> tuple[int, int] | None:
    """Return the number in a header and the position after it, or None if the header is incomplete."""
    if (found := _HEADER.match(data, position)) and found[1] == kind:
        return int(found[2]), found.end()
    if _PART_OF_HEADER.fullmatch(data, position):
        return None
    raise ValueError
