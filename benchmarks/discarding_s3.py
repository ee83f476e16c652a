"""An S3 server on 127.0.0.1 that reads the parts of segments and discards them, so that a benchmark measures the broker alone.

It keeps the size of each object, and the content of all others. It checks no signature.
"""

from __future__ import annotations

import hashlib
import multiprocessing
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

_MODIFIED = "Thu, 01 Jan 2026 00:00:00 GMT"
_PAGE = 1000


class _Object(NamedTuple):
    size: int
    content: bytes

    @property
    def tag(self) -> str:
        return f'"{hashlib.sha256(self.content).hexdigest()}"'


_objects: dict[str, _Object] = {}
_discarded = memoryview(bytearray(1 << 20))


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        with suppress(ConnectionError):  # a broker has stopped in the middle of a request
            super().handle()

    def log_message(self, *_: object) -> None:
        pass

    @property
    def _key(self) -> str:
        return unquote(urlsplit(self.path).path[1:].partition("/")[2])

    def _answer(self, status: int, body: bytes = b"", headers: Mapping[str, str] | None = None) -> None:
        self.send_response(status)
        for name, value in {"Content-Length": str(len(body)), "Last-Modified": _MODIFIED, **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self) -> None:
        left = size = int(self.headers["Content-Length"])
        while self._key.endswith(".data") and left:
            left -= self.rfile.readinto(_discarded[:left]) or left
        new, old = _Object(size, self.rfile.read(left)), _objects.get(self._key)
        tag = None if old is None else old.tag
        if self.headers.get("If-Match", tag) != tag or ("If-None-Match" in self.headers and old is not None):
            self._answer(412)
        else:
            _objects[self._key] = new
            self._answer(200, headers={"ETag": new.tag})

    def do_GET(self) -> None:
        found = _objects.get(self._key)
        if not self._key:
            self._answer(200, _list(dict(parse_qsl(urlsplit(self.path).query))))
        elif found is None:
            self._answer(404, b"<Error><Code>NoSuchKey</Code></Error>")
        elif wanted := re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", "")):
            start, end = int(wanted[1]), min(int(wanted[2] or found.size) + 1, found.size)
            place = f"bytes {start}-{end - 1}/{found.size}"
            self._answer(206, found.content[start:end], {"ETag": found.tag, "Content-Range": place})
        else:
            self._answer(200, found.content, {"ETag": found.tag})

    def do_POST(self) -> None:
        keys = re.findall("<Key>(.*?)</Key>", self.rfile.read(int(self.headers["Content-Length"])).decode())
        for key in keys:
            _objects.pop(key, None)
        deleted = "".join(f"<Deleted><Key>{key}</Key></Deleted>" for key in keys)
        self._answer(200, f"<DeleteResult>{deleted}</DeleteResult>".encode())


def _list(query: dict[str, str]) -> bytes:
    prefix, after = query.get("prefix", ""), query.get("continuation-token") or query.get("start-after", "")
    found = sorted((key, one.size) for key, one in _objects.copy().items() if key.startswith(prefix) and key > after)
    entries = "".join(
        f"<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        for key, size in found[:_PAGE]
    )
    more = f"<NextContinuationToken>{found[_PAGE - 1][0]}</NextContinuationToken>" if len(found) > _PAGE else ""
    return f"<ListBucketResult>{entries}{more}</ListBucketResult>".encode()


@contextmanager
def discarding_s3() -> Iterator[int]:
    """Run the server in a process of its own, and yield its port."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        process = multiprocessing.get_context("fork").Process(target=server.serve_forever, daemon=True)
        process.start()
        try:
            yield server.server_port
        finally:
            process.kill()
            process.join()
