"""Compresses and decompresses the records of a batch, in the formats of Kafka's clients.

The header of a batch is never compressed. `unpacked` makes the records readable. `plain` and `packed` return a whole batch without and with
compression. They change the size, the compression and the checksum in the header, and nothing else. Records that are damaged or larger than
`MOST_BYTES` raise `RecordsError`, so a client cannot fill the memory with a few bytes.

* gzip: one gzip stream;
* snappy: blocks of 32 KB with a header (the format of Java's snappy library), or one block without a header (librdkafka);
* lz4: one frame with independent blocks, because Kafka reads no others;
* zstd: one frame.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import IntEnum
from typing import Any, Final

from tautolog.common.steps import Steps, bytes_cost, finish
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import COMPRESSION_MASK, HEADER, HEADER_SIZE, OVERHEAD, Batch, parse
from tautolog.protocol.records.crc32c import crc32c
from tautolog.protocol.records.errors import RecordsError

MOST_BYTES: Final = 128 << 20

_SNAPPY_HEADER: Final = b"\x82SNAPPY\x00" + (1).to_bytes(4, "big") * 2
_SNAPPY_BLOCK: Final = 32 << 10
_PIECE: Final = 2 * _SNAPPY_BLOCK
_ZSTD_AT_ONCE: Final = 4 << 20


class Codec(IntEnum):
    """The compression of a batch. The names are the values of `compression.type`."""

    uncompressed = 0
    gzip = 1
    snappy = 2
    lz4 = 3
    zstd = 4


def compress(codec: Codec, body: Buffer) -> Buffer:
    """Return the records of a batch with this compression."""
    return finish(_compressed(memoryview(body), codec, None)) if codec else body


def decompress(compression: int, body: Buffer, most_bytes: int = MOST_BYTES) -> Buffer:
    """Return the records of a batch without their compression. Raises `RecordsError`, also if they have more than `most_bytes`."""
    if not compression:
        return body
    if compression > Codec.zstd:
        raise RecordsError(f"compression type {compression} is unknown", ErrorCode.UNSUPPORTED_COMPRESSION_TYPE)
    library, name = _library(), Codec(compression).name
    try:
        if compression == Codec.snappy:
            return memoryview(_read_snappy(library, memoryview(body), most_bytes))
        return memoryview(getattr(library, name).decompress(body, max_output_size=most_bytes))
    except library.OutputLimitExceededError:
        text = f"the {name} records have more than {most_bytes} bytes without compression"
        raise RecordsError(text, ErrorCode.MESSAGE_TOO_LARGE) from None
    except (library.DecompressionError, ValueError) as error:
        raise RecordsError(f"the {name} records are damaged: {error}") from None


def unpacked(buffer: Buffer, batch: Batch, limit: int | None = None) -> tuple[Buffer, Batch]:
    """Return the uncompressed records, and a header that describes them. An uncompressed batch is returned unchanged.

    The records are not copied behind the bytes of a header, so its position is negative. They may have `limit` bytes.
    """
    if not batch.compression:
        return buffer, batch
    body = memoryview(buffer)[batch.position + HEADER_SIZE : batch.position + batch.size]
    try:
        records = decompress(batch.compression, body, MOST_BYTES if limit is None else min(limit, MOST_BYTES))
    except RecordsError as error:
        raise RecordsError(f"the batch at offset {batch.base_offset}: {error}", error.code) from None
    header = Batch(-HEADER_SIZE, *HEADER.unpack_from(buffer, batch.position))
    header.size, header.attributes = HEADER_SIZE + len(records), batch.attributes & ~COMPRESSION_MASK
    return records, header


def plain(buffer: Buffer, batch: Batch) -> tuple[Buffer, Batch]:
    """Return a buffer with the uncompressed batch, and its header. An uncompressed batch is returned unchanged."""
    if not batch.compression:
        return buffer, batch
    return _with_body(buffer, batch, unpacked(buffer, batch)[0], Codec.uncompressed)


def packed(buffer: Buffer, batch: Batch, codec: Codec, level: int | None = None) -> tuple[Buffer, Batch]:
    """Return a buffer with an uncompressed batch after its compression, and its header."""
    if not codec:
        return buffer, batch
    body = memoryview(buffer)[batch.position + HEADER_SIZE : batch.position + batch.size]
    return finish(packing(buffer, batch, body, codec, level))


def packing(
    buffer: Buffer, batch: Batch, body: Buffer, codec: Codec, level: int | None = None
) -> Steps[tuple[bytearray, Batch]]:
    """Return a batch with the header in `buffer` and with the uncompressed records `body`, after their compression."""
    if codec:
        body = yield from _compressed(memoryview(body), codec, level)
    return _with_body(buffer, batch, body, codec)


def _compressed(body: memoryview, codec: Codec, level: int | None) -> Steps[Buffer]:
    library = _library()
    slow = codec is Codec.zstd and (level or 0) > 9
    effort = 200 if slow else 15 if codec in {Codec.gzip, Codec.lz4} else 3  # compared with a copy
    if codec is Codec.zstd and len(body) <= (_PIECE if slow else _ZSTD_AT_ONCE):
        yield effort * bytes_cost(len(body))  # only such a frame states its size, which spares clients a guess
        return bytes(library.zstd.compress(body, level))
    compressor: Any
    if codec is Codec.snappy:
        compressor = _SnappyCompressor(library)
    elif codec is Codec.lz4:
        compressor = library.lz4.Compressor(level=level, content_checksum=False, block_linked=False)
    else:
        compressor = getattr(library, codec.name).Compressor(level=level)
    for start in range(0, len(body), _PIECE):
        piece = bytes(body[start : start + _PIECE])
        compressor.compress(piece)
        yield effort * bytes_cost(len(piece))
    return bytes(compressor.finish())


def _with_body(buffer: Buffer, batch: Batch, body: Buffer, codec: Codec) -> tuple[bytearray, Batch]:
    out = bytearray(buffer[batch.position : batch.position + HEADER_SIZE])
    out += body
    out[8:OVERHEAD] = (len(out) - OVERHEAD).to_bytes(4, "big")
    out[21:23] = (batch.attributes & ~COMPRESSION_MASK | codec).to_bytes(2, "big", signed=True)
    out[17:21] = crc32c(memoryview(out)[21:]).to_bytes(4, "big")
    return out, parse(out)


def _library() -> Any:
    import cramjam  # noqa: PLC0415  # most brokers never need it, and it makes the start slower

    return cramjam


def _snappy_blocks(body: memoryview) -> Iterator[memoryview]:
    if body[: len(_SNAPPY_HEADER) - 8] != _SNAPPY_HEADER[:-8]:
        yield body
        return
    position = len(_SNAPPY_HEADER)
    while position < len(body):
        start = position + 4
        position = start + int.from_bytes(body[position:start], "big")
        if position > len(body):
            raise ValueError("a block runs past the end of the batch")
        yield body[start:position]


def _read_snappy(library: Any, body: memoryview, limit: int) -> Buffer:
    out = bytearray()
    for block in _snappy_blocks(body):
        length = library.snappy.decompress_raw_len(block)
        if len(out) + length > limit:
            raise library.OutputLimitExceededError
        out += library.snappy.decompress_raw(block)
    return out


class _SnappyCompressor:
    """Writes the blocks of Java's snappy library, with the methods of the other compressors."""

    def __init__(self, library: Any) -> None:
        self._library = library
        self._out = bytearray(_SNAPPY_HEADER)

    def compress(self, piece: bytes) -> None:
        for start in range(0, len(piece), _SNAPPY_BLOCK):
            block = bytes(self._library.snappy.compress_raw(piece[start : start + _SNAPPY_BLOCK]))
            self._out += len(block).to_bytes(4, "big") + block

    def finish(self) -> bytearray:
        return self._out
