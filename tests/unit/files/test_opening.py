"""The one way to open text: encodings, line ends, compressions, pipes and limits."""

import gzip
import io
import itertools
import pickle
import tarfile
from contextlib import suppress

import pytest
import zstandard

from support.saved import WAYS
from tautolog_files import (
    UnreadableError,
    byte_lines,
    decoding,
    json_objects,
    lines,
    parse_json,
    parse_toml,
    read_text,
)

TEXT = "first line\nzwei ä \u2028 \U0001f600\nthird\n"


class Pipe(io.BytesIO):
    """Gives a few bytes at a time."""

    size = 1

    def read1(self, _size=-1):
        return self.read(self.size)


@pytest.mark.parametrize("kind", [io.BytesIO, Pipe])
@pytest.mark.parametrize("way", WAYS)
def test_saved_text_has_the_same_lines(way, kind):
    source = kind(WAYS[way](TEXT))
    numbers = [2, 5, 8] if way == "blank-lines" else [1, 2, 3]
    assert list(lines(source)) == list(zip(numbers, TEXT.split("\n"), strict=False))
    assert not source.closed
    assert read_text(kind(WAYS[way](TEXT))).split() == TEXT.split()


def test_line_of_a_pipe_does_not_wait_for_the_next():
    pipe = Pipe(b"{}\n[]\n")
    assert (next(byte_lines(pipe)), pipe.tell()) == ((1, b"{}"), 3)


@pytest.mark.parametrize("data", [b"\0\0\0\0\1\2", b"a\0", b"\xff\0\x80\0", b"key\0value\rmore"])
def test_bytes_that_are_no_text_stay(data):
    assert list(byte_lines(io.BytesIO(data + b"\n\n"), keep_cr=True)) == [(1, data), (2, b"")]


def test_bytes_after_a_bom_of_utf_8_stay():
    assert list(byte_lines(io.BytesIO(b"\xef\xbb\xbfa\n\xff\xc3"))) == [(1, b"a"), (2, b"\xff\xc3")]


@pytest.mark.parametrize(("name", "way"), [("a.gz", "plain"), ("a.gz", "xz"), ("a.txt", "gzip")])
def test_suffix_does_not_count(tmp_path, name, way):
    (tmp_path / name).write_bytes(WAYS[way](TEXT))
    with (tmp_path / name).open("rb") as file:
        assert read_text(tmp_path / name) == read_text(file) == TEXT


PACKERS = {
    **{way: WAYS[way] for way in ("gzip", "bzip2", "xz")},
    "zstd": lambda text: zstandard.ZstdCompressor(write_checksum=True).compress(text.encode()),
}


@pytest.mark.parametrize("way", PACKERS)
def test_file_with_a_damaged_or_cut_second_stream_is_read_whole_or_refused(way):
    """Some bytes of a header, such as a time, are under no checksum."""
    stream = PACKERS[way](TEXT)
    assert read_text(io.BytesIO(stream * 2)) == TEXT * 2
    for at in range(len(stream)):
        damaged = bytearray(stream)
        damaged[at] ^= 0xFF
        with suppress(UnreadableError):
            assert read_text(io.BytesIO(stream + damaged)) == TEXT * 2, f"byte {at}"
    for rest in [*(stream[:size] for size in range(1, len(stream))), b"text that was appended\n"]:
        with pytest.raises(UnreadableError, match=r"the compressed file is (cut off|damaged)"):
            read_text(io.BytesIO(stream + rest))


@pytest.mark.parametrize("way", ["bzip2", "xz"])
def test_streams_and_padding_may_be_larger_than_one_read(way):
    text = "a line\n" * 100_000
    stream = WAYS[way](text)
    assert read_text(io.BytesIO(stream + bytes(1 << 19) + stream)) == text * 2


def test_home_folder(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "a").write_text("here")
    assert read_text("~/a") == "here"
    with pytest.raises(UnreadableError, match="~/b: cannot read it: No such file") as error:
        read_text("~/b")
    assert isinstance(error.value.os_error, FileNotFoundError)
    assert str(pickle.loads(pickle.dumps(error.value))) == str(error.value)  # as between processes


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (b"a\nf\xfcr", "line 2: the byte 0xfc is not UTF-8"),
        (b"\xef\xbb\xbfa\nf\xfcr", "line 2: the byte 0xfc is not UTF-8"),
        ("abc".encode("utf-16")[:-1], "not valid UTF-16"),
        (b"\xff\xfea\0\x80\xdcb\0", "not valid UTF-16"),
        *[(TEXT.encode(encoding), "UTF-16 without a BOM: save") for encoding in ("utf-16-le", "utf-16-be")],
        *[("Öl\n42\n".encode(encoding), "UTF-16 without a BOM") for encoding in ("utf-16-le", "utf-16-be")],
        *[(TEXT.encode(encoding), "UTF-32: save") for encoding in ("utf-32", "utf-32-le", "utf-32-be")],
        *[("Öl\n42\n".encode(encoding), "UTF-32: save") for encoding in ("utf-32-le", "utf-32-be")],
        (gzip.compress("ä".encode("utf-32")), "UTF-32: save"),
        (b"PK\3\4\0\0", "an archive"),
        (gzip.compress(tarfile.TarInfo("a").tobuf()), "an archive"),
        *[(gzip.compress(WAYS[way](TEXT)), "compressed twice") for way in ("gzip", "bzip2", "xz", "zstd")],
        *[(WAYS[way](TEXT)[:-3], "compressed file is cut off") for way in ("gzip", "bzip2", "xz", "zstd")],
        (WAYS["gzip"](TEXT)[:-8] + bytes(8), "compressed file is damaged"),
        *[(WAYS[way](TEXT)[:10] + b"\xff" * 60, "file is damaged") for way in ("gzip", "bzip2", "xz")],
    ],
    ids=itertools.count(),
)
@pytest.mark.parametrize("read", [read_text, lambda source: list(lines(source))], ids=["whole", "lines"])
def test_error_names_the_cause(read, data, words):
    with pytest.raises(UnreadableError, match=words) as error:
        read(io.BytesIO(data))
    assert error.value.os_error is None


@pytest.mark.parametrize("kind", [io.BytesIO, Pipe])
def test_limits_are_exact(kind):
    data = b"abc\nabcde\nabc"
    assert len(list(lines(kind(data), limit=5))) == 3
    with pytest.raises(UnreadableError, match="line 2: the line is longer than the limit of 4 bytes"):
        list(lines(kind(data), limit=4))
    assert len(read_text(kind(data), limit=13)) == 13
    with pytest.raises(UnreadableError, match="larger than the limit of 12 bytes"):
        read_text(kind(data), limit=12)
    assert len(list(lines(kind(gzip.compress(data)), unpacked=13))) == 3
    with pytest.raises(UnreadableError, match="unpacks to more than the limit of 12 bytes"):
        list(lines(kind(gzip.compress(data)), unpacked=12))
    with pytest.raises(UnreadableError, match="line 1: the object is longer"):
        list(json_objects(lines(kind(b"{\n" + b' "a": 1,\n' * 9)), "a", 50))


def test_large_file_has_a_limit_for_its_ratio(monkeypatch):
    monkeypatch.setattr(decoding, "_RATIO_FROM", 1000)
    data = gzip.compress(b"\n" * 1_000_000)
    assert list(lines(io.BytesIO(data), unpacked=None)) == []
    with pytest.raises(UnreadableError, match="200 times its size"):
        list(lines(io.BytesIO(data)))


@pytest.mark.parametrize(
    ("parse", "nested"),
    [
        (parse_json, lambda depth: "[" * depth + "]" * depth),
        (parse_json, lambda depth: '{"a":' * depth + "1" + "}" * depth),
        (parse_toml, lambda depth: "a = " + "[" * (depth - 1) + "]" * (depth - 1)),
        (parse_toml, lambda depth: "a." * (depth - 1) + "a = 1"),
    ],
)
def test_nesting_has_a_limit(parse, nested):
    assert parse(nested(100))
    for depth in (101, 100_000):
        with pytest.raises(UnreadableError, match="nested deeper than the limit of 100 levels"):
            parse(nested(depth))
