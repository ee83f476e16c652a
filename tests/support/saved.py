"""The ways in which people, editors and other systems save a text."""

import bz2
import gzip
import lzma

import zstandard

SKIPPABLE_FRAME = b"\x50\x2a\x4d\x18\4\0\0\0" + bytes(4)
"""`pzstd` writes one before each frame."""

WAYS = {
    "plain": str.encode,
    "bom": lambda text: text.encode("utf-8-sig"),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "no-last-line-end": lambda text: text.rstrip("\n").encode(),
    "blank-lines": lambda text: ("\n" + text.replace("\n", "\n\n \t\n")).encode(),
    "powershell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "utf-16-be": lambda text: f"\ufeff{text}".encode("utf-16-be"),
    "gzip": lambda text: gzip.compress(text.encode()),
    "gzip-in-parts": lambda text: gzip.compress(text[:1].encode()) + gzip.compress(text[1:].encode()),
    "gzip-of-utf-16": lambda text: gzip.compress(text.encode("utf-16")),
    "bzip2": lambda text: bz2.compress(text.encode()),
    "xz": lambda text: lzma.compress(text.encode(), preset=0),
    "zstd": lambda text: zstandard.compress(text.encode()),
    "pzstd": lambda text: b"".join(
        SKIPPABLE_FRAME + zstandard.compress(part.encode()) for part in (text[:1], text[1:])
    ),
    "xz-with-padding": lambda text: b"".join(
        lzma.compress(part.encode(), preset=0) + bytes(4) for part in (text[:1], text[1:])
    ),
}
