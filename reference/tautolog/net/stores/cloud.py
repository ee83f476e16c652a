"""S3, Google Cloud Storage and Azure, through obstore. It reads the credentials and the endpoint from the environment.

Its requests run in its own threads. It repeats one after a lost connection, a server error or throttling, with growing pauses.

The signature of a put to S3 has the SHA-256 of its bytes, which can cost twice as much as all other work of the broker. So where TLS or the
loopback protects the bytes, a large put has a CRC-64 instead, which the server checks. Some servers and bucket policies refuse that.

No text of the library or the server is passed on. S3 repeats the access key and the session token in its errors, and the address of a
request to Azure can contain a token. `explain` takes only the status and the name of the error from them.

A gateway responds for a store that restarts, with a 404 or a page of HTML. That is an outage: an object is missing only
if the response has the store's own code for that. The library takes any page for an empty list, and does not show it.
So the end of a list counts only if the store then says that a key which nobody writes is missing. A gateway
may also pass on the requests for objects, and answer those for the bucket itself. So an empty list counts only if
the folder of the object that was read last is not listed as empty, too, or if that object is gone.

An operator who sets `AWS_UNSIGNED_PAYLOAD` or `AWS_CHECKSUM_ALGORITHM` chooses between the signature and the checksum instead.
"""

from __future__ import annotations

import asyncio
import atexit
import os
import re
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

import obstore
from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError
from obstore.store import ObjectStore, from_url

from tautolog.core.runtime.store_calls import (
    MOST_KEYS,
    Delete,
    Get,
    ListFolders,
    ListObjects,
    NotFound,
    Page,
    Put,
    StoredObject,
    StoreOutcome,
    StoreRequest,
    Swap,
    Swapped,
    is_key,
)
from tautolog.net.stores import variables
from tautolog.net.stores.store import StoreError

if TYPE_CHECKING:
    from obstore import GetResult

RETRIES: Final = 3
"""The pauses add up to about a second. The core repeats for longer, and says meanwhile that the store is down."""
UNSIGNED_BYTES: Final = 256 << 10
_UNSIGNED: Final = {"unsigned_payload": True, "checksum_algorithm": "CRC64NVME"}
_BUSY: Final = frozenset({"408", "429", "500", "502", "503", "504"})
SINGLE_DELETIONS: Final = 16
EXIT_PAUSE_S: Final = 0.25
_NO_BUCKET: Final = frozenset({"NoSuchBucket", "ContainerNotFound"})
_NO_OBJECT: Final = frozenset({"NoSuchKey", "BlobNotFound"})
_UNUSED_KEY: Final = "start-checks/never-written"
_NOT_THE_STORE: Final = "another server responds in its place ({}); check its gateway and its endpoint"
_NO_VERSION: Final = {"e_tag": f'"{"0" * 32}"', "version": "1"}
"""No object has it. Google compares the version, and the others the tag."""
_CREDENTIALS: Final = {
    "s3": "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    "gs": "GOOGLE_APPLICATION_CREDENTIALS",
    "az": "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
}
_CAUSES: Final = {
    "connection refused": "the connection is refused",
    "dns error": "its host name cannot be resolved",
    "certificate": "its certificate is not trusted",
    "timedout": "it is not responding",
    "timed out": "it is not responding",
}
_OF_TOKENS: Final = ("/latest/api/token", "/latest/meta-data/", "/computeMetadata/", "/metadata/identity/")
"""The paths at which a machine of a cloud gets its credentials, if the environment has none."""


@atexit.register
def _let_threads_finish() -> None:
    """A thread of the library aborts the process if it reports an ended request while Python shuts down. It cannot be joined."""
    time.sleep(EXIT_PAUSE_S)


def _open(url: str, config: Mapping[str, Any]) -> ObjectStore:
    store: ObjectStore = from_url(
        url,
        # Only an endpoint that the operator has written with http:// is without TLS. The caller has the timeouts.
        client_options={"allow_http": True, "timeout": timedelta(days=1)},
        retry_config={"max_retries": RETRIES, "retry_timeout": timedelta(seconds=20)},
        **config,
    )
    return store


class CloudStore:
    """The store at an address with a scheme. Raises `StoreError` if the environment has a wrong setting."""

    def __init__(self, url: str) -> None:
        self._scheme = url.partition(":")[0]
        self._has_conditions: bool | None = None
        self._last_read_key: str | None = None
        variables.check(self._scheme, os.environ)
        try:
            self._store = _open(url, {})
            self._unsigned: ObjectStore | None = None
            if self._scheme == "s3" and variables.permits_unsigned(os.environ):
                with suppress(BaseError):  # an older library lacks this checksum
                    self._unsigned = _open(url, _UNSIGNED)
        except (BaseError, ValueError, OSError):
            text = f"an environment variable for this cloud is missing or invalid; check {_CREDENTIALS[self._scheme]} and related variables"
            raise StoreError(variables.explain_refusal(self._scheme, os.environ) or text, lasting=True) from None

    async def execute(self, request: StoreRequest) -> StoreOutcome:
        """Carry out a request. Raises `StoreError`."""
        try:
            match request:
                case Put(key, data):
                    await self._put(key, data)
                case Swap():
                    return await self._swap(request)
                case Get():
                    return await self._get(request)
                case Delete(keys) if keys:
                    await self._delete(keys)
                case ListObjects(folder, after):
                    page = await self._list(folder, after)
                    if not page.more:
                        await self._check_store()
                    if page.objects:
                        return page
                    await self._check_lists()
                    return await self._list(folder, after)  # the store may have returned just before the checks
                case ListFolders(folder):
                    names = await self._list_folders(folder)
                    await self._check_store()
                    if names:
                        return names
                    await self._check_lists()
                    return await self._list_folders(folder)
        except StoreError:
            raise
        except Exception as error:  # noqa: BLE001  # the library has many kinds, and each may contain a secret
            raise explain(str(error), self._scheme) from None
        return None

    async def _check_store(self) -> None:
        """Raise an exception unless the store itself responds."""
        if not isinstance(await self._get(Get(_UNUSED_KEY)), NotFound):
            raise StoreError(_NOT_THE_STORE.format("200"))

    async def _check_lists(self) -> None:
        """Raise an exception if a list is empty although it must have an object that can be read."""
        key = self._last_read_key
        if key is None:
            return
        page = await self._list(key.rpartition("/")[0], "")
        if not page.objects and not isinstance(await self._get(Get(key, 0, 1)), NotFound):
            raise StoreError(_NOT_THE_STORE.format("an empty list"))

    async def _open_object(self, key: str, options: Any = None) -> GetResult:
        response = await obstore.get_async(self._store, key, options=options)
        if response.attributes.get("Content-Type", "").lower().startswith("text/html"):  # no object is a page
            raise StoreError(_NOT_THE_STORE.format("a page of HTML"))
        self._last_read_key = key
        return response

    async def _put(self, key: str, data: bytes) -> None:
        """If a signed put succeeds where the unsigned one has failed, all later ones are signed."""
        unsigned = self._unsigned if len(data) >= UNSIGNED_BYTES else None
        if unsigned is not None:
            try:
                await obstore.put_async(unsigned, key, data, use_multipart=False)
            except Exception as error:
                if _status(str(error)) in _BUSY:
                    raise
            else:
                return
        await obstore.put_async(self._store, key, data, use_multipart=False)
        if unsigned is not None:
            self._unsigned = None

    async def _swap(self, request: Swap) -> Swapped:
        """Some servers refuse conditions, and others ignore them. So the first replacement begins with a false one."""
        key, expected, data = request
        content, version = await self._get_version(key)
        if content != expected:
            return Swapped.NO
        if content is not None and not version:
            self._has_conditions = False
        try:
            if content is not None and self._has_conditions is None:
                if await self._put_if(key, data, _NO_VERSION):
                    self._has_conditions = False
                    return Swapped.UNCHECKED
                self._has_conditions = True
            if self._has_conditions is not False:
                stored = await self._put_if(key, data, "create" if content is None else version)
                return Swapped.YES if stored else Swapped.NO
        except (BaseError, NotImplementedError) as error:
            if not _refuses_conditions(error):
                raise
            self._has_conditions = False
        await obstore.put_async(self._store, key, data, use_multipart=False)
        return Swapped.UNCHECKED

    async def _get_version(self, key: str) -> tuple[bytes | None, dict[str, str]]:
        try:
            answer = await self._open_object(key)
        except FileNotFoundError as error:
            if not _is_missing_object(error):
                raise
            return None, {}
        both = {"e_tag": answer.meta["e_tag"], "version": answer.meta["version"]}
        version = {name: value for name, value in both.items() if value}
        return (await answer.bytes_async()).to_bytes(), version

    async def _put_if(self, key: str, data: bytes, mode: Any) -> bool:
        try:
            await obstore.put_async(self._store, key, data, mode=mode, use_multipart=False)
        except (PreconditionError, AlreadyExistsError):
            return False
        return True

    async def _get(self, request: Get) -> bytes | NotFound:
        key, start, length = request
        options: Any = {"range": (start, start + length)} if length else {"range": {"offset": start}} if start else None
        try:
            answer = await self._open_object(key, options)
            return (await answer.bytes_async()).to_bytes()
        except FileNotFoundError as error:
            if not _is_missing_object(error):
                raise
            return NotFound()
        except BaseError as error:
            if options is None or _status(str(error)) != "416":  # the range begins at the object's end, or after it
                raise
            await self._check_store()  # or else the range has been applied to a gateway's page
            return b""

    async def _delete(self, keys: Sequence[str]) -> None:
        """Google and Azure refuse to delete a missing object, and then the library leaves the other keys."""
        try:
            await obstore.delete_async(self._store, list(keys))
        except FileNotFoundError as error:
            if not _is_missing_object(error):
                raise
            for start in range(0, len(keys) if len(keys) > 1 else 0, SINGLE_DELETIONS):
                await asyncio.gather(*(self._delete([key]) for key in keys[start : start + SINGLE_DELETIONS]))

    async def _list_folders(self, folder: str) -> list[str]:
        listed = await obstore.list_with_delimiter_async(self._store, folder or None)
        return sorted(filter(is_key, (path.rpartition("/")[2] for path in listed["common_prefixes"])))

    async def _list(self, folder: str, after: str) -> Page:
        """The library asks for the next pages of the server until it has a chunk. Objects with foreign names are left out."""
        chunks = obstore.list(self._store, folder or None, offset=after or None, chunk_size=MOST_KEYS)
        with suppress(StopAsyncIteration):
            while chunk := await anext(chunks):
                objects = [
                    StoredObject(one["path"], one["size"], int(one["last_modified"].timestamp() * 1000))
                    for one in chunk
                    if is_key(one["path"])
                ]
                if objects:
                    return Page(objects, len(chunk) == MOST_KEYS)
        return Page([], more=False)


def explain(text: str, scheme: str) -> StoreError:
    """Turn the text of an exception of obstore into a short reason without secrets."""
    status, code = _status(text), _code(text)
    answer = " ".join(filter(None, (status, code)))
    if any(path in text for path in _OF_TOKENS):
        return StoreError(f"there are no credentials; set {_CREDENTIALS[scheme]}, or give the machine a role")
    if code in _NO_BUCKET:
        return StoreError(f"the bucket does not exist ({answer})", lasting=True)
    if status == "404" and not code:
        return StoreError(_NOT_THE_STORE.format(status))
    if "redirect without LOCATION" in text or code in {"AuthorizationHeaderMalformed", "PermanentRedirect"}:
        return StoreError("the bucket is in another region; set AWS_REGION", lasting=True)
    if code == "RequestTimeTooSkewed":
        return StoreError(f"the clock of this machine is wrong ({answer})")
    if status in {"401", "403"} or code in {"InvalidToken", "ExpiredToken", "AccessDenied"}:
        return StoreError(
            f"access is denied ({answer}); check {_CREDENTIALS[scheme]}, and the permissions", lasting=True
        )
    if answer:
        return StoreError(f"it answers {answer}")
    causes = (cause for word, cause in _CAUSES.items() if word in text.lower())
    return StoreError(next(causes, "the request failed without a valid response"))


def _is_missing_object(error: FileNotFoundError) -> bool:
    """A missing bucket and a gateway have the same status, but say nothing about the object.

    Of Azure's response to a batch of deletions, the library keeps only the status for each key.
    """
    return _code(str(error)) in _NO_OBJECT or "(code: 404)" in str(error)


def _refuses_conditions(error: Exception) -> bool:
    """The library itself refuses them with `AWS_CONDITIONAL_PUT=disabled`."""
    text = str(error)
    unknown = _status(text) in {"400", "501"} and _code(text) in {
        "",
        "NotImplemented",
        "InvalidArgument",
        "InvalidRequest",
    }
    return unknown or isinstance(error, NotImplementedError)


def _status(text: str) -> str:
    found = re.search(r"status code: (\d{3})|status: (\d{3})", text)
    return "" if found is None else found[1] or found[2]


def _code(text: str) -> str:
    """S3 answers a deletion with the status 200, and with an error for each key. The library gives that code in another form."""
    found = re.search(r"<Code>([A-Za-z]{1,60})</Code>|\(code: ([A-Za-z]{1,60})\)", text)
    return "" if found is None else found[1] or found[2]
