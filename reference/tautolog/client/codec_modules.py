"""Gives kafka-python all codecs in the plain installation.

It wants one package for each of snappy, lz4 and zstd, and looks for them once, when it is imported. In that moment a missing package
has a stand-in with the few functions that a client calls. They use the broker's codecs, and so cramjam.
"""

from __future__ import annotations

import io
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from types import SimpleNamespace
from typing import IO, Any


def _cramjam() -> Any:
    return import_module("cramjam")


def _expanded(codec: str, data: bytes) -> bytes:
    from tautolog.protocol.records.codecs import Codec, decompress

    return bytes(decompress(Codec[codec], data))


def _lz4(data: bytes, *, block_linked: bool = False) -> bytes:
    compressor = _cramjam().lz4.Compressor(content_checksum=False, block_linked=block_linked)
    compressor.compress(bytes(data))
    return bytes(compressor.finish())


def _zstd_reader(file: IO[bytes], **_options: Any) -> IO[bytes]:
    return io.BytesIO(_expanded("zstd", file.read()))


def _modules() -> dict[str, Any]:
    frame = SimpleNamespace(compress=_lz4, decompress=lambda data: _expanded("lz4", data))
    return {
        "lz4": {"lz4": SimpleNamespace(frame=frame), "lz4.frame": frame},
        "snappy": {
            "snappy": SimpleNamespace(
                compress=lambda data: bytes(_cramjam().snappy.compress_raw(bytes(data))),
                decompress=lambda data: _expanded("snappy", data),
            )
        },
        "zstandard": {
            "zstandard": SimpleNamespace(
                ZstdCompressor=lambda: SimpleNamespace(
                    compress=lambda data: bytes(_cramjam().zstd.compress(bytes(data)))
                ),
                ZstdDecompressor=lambda: SimpleNamespace(
                    stream_reader=_zstd_reader, decompress=lambda data, **_: _expanded("zstd", data)
                ),
            )
        },
    }


@contextmanager
def stand_ins() -> Iterator[None]:
    """Inside the block, the packages of all codecs can be imported. Afterwards no other code finds a stand-in."""
    missing: dict[str, Any] = {}
    for package, modules in _modules().items():
        try:
            import_module(package)
        except ImportError:
            missing |= modules
    before = {name: sys.modules[name] for name in missing if name in sys.modules}
    sys.modules.update(missing)
    try:
        yield
    finally:
        for name in missing:
            del sys.modules[name]
        sys.modules.update(before)
