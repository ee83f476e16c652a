"""The interface of a real store, and the address that names one."""

from __future__ import annotations

import os
import re
from typing import Final, Protocol

from tautolog.core.runtime.store_calls import StoreOutcome, StoreRequest, is_key

SCHEMES: Final = ("s3", "gs", "az")
_FORMS: Final = "write s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or the path of a directory"
_NO_PATH: Final = re.compile(
    r"^[^/]*:"  # an ARN, or a host with a port
    r"|^(?i:s3a?|gc?s|az|https?)//"
    r"|^[^/]*\.(?:amazonaws|googleapis|cloudflarestorage|backblazeb2|digitaloceanspaces)\.com(?:/|$)"
    r"|^[^/]*\.core\.windows\.net(?:/|$)"
    r"|^[\s'\"]|\s$|[\x00-\x1f]"
)
"""Matches a text that is a valid path, but is hardly meant as a path. A new folder with such a name would take the only
copies of old records."""


class StoreError(Exception):
    """A request has failed. The text has no credentials. `lasting` says that only the operator can mend the cause."""

    def __init__(self, text: str, *, lasting: bool = False) -> None:
        super().__init__(text)
        self.lasting = lasting


class Store(Protocol):
    """A store with the guarantees of `tautolog.core.runtime.store_calls`."""

    async def execute(self, request: StoreRequest) -> StoreOutcome:
        """Carry out a request without blocking the loop. Raises `StoreError`. It has no timeout, but can be cancelled."""


def normal_url(text: str) -> str:
    """Return the address of a store as it is stored and shown. Raises `StoreError`, whose text does not repeat the address.

    >>> normal_url("s3://bucket/history/"), normal_url("file:///srv/history")
    ('s3://bucket/history', '/srv/history')
    """
    scheme, is_url, rest = text.partition("://")
    if text.startswith("file:///") or (not is_url and not re.match(rf"(?i)(?:{'|'.join(SCHEMES)}):|$", text)):
        path = os.path.abspath(os.path.expanduser(rest or text))  # noqa: PTH100, PTH111  # `Path` would keep `..`
        if _NO_PATH.search(rest or text) and not os.path.isdir(path):  # noqa: PTH112  # as above
            raise StoreError(
                f"{_FORMS} (put ./ before a path that looks like an address); an endpoint comes from the environment"
            )
        return path
    if set(rest) & set("@?#:"):
        raise StoreError(
            "the address may have only a bucket and a prefix; credentials and endpoints come from the environment"
        )
    if scheme not in SCHEMES or not rest:
        raise StoreError(_FORMS)
    if not is_key(rest := rest.rstrip("/")):
        raise StoreError("the bucket and each name of the prefix may have only letters, digits and ._-+=")
    if rest.partition("/")[0].endswith("--x-s3"):
        raise StoreError(
            "the directory buckets of S3 Express do not list their objects in order; use a general purpose bucket"
        )
    return f"{scheme}://{rest}"
