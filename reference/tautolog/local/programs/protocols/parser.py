"""What the proxy of a dependency needs of a protocol."""

from __future__ import annotations

from typing import ClassVar


class Parser:
    """Follows one connection. This class is for an unknown protocol, whose requests cannot be refused."""

    error: ClassVar[str] = ""
    """The error that the program gets, in the words of a story."""
    can_last: ClassVar[bool] = False
    """Whether a real server may respond to each request with this error for a while. A deadlock does not last."""
    last_response: ClassVar[bytes] = b""
    """If there is one, the proxy sends it after `refuse`, and ends its responses."""

    def __init__(self) -> None:
        self.can_refuse = False
        """Whether the server could respond with the error to the bytes that `request` has last returned."""

    def request(self, data: bytes) -> bytes:
        """Take bytes of the client, and return those for the server. An incomplete message may wait for its end."""
        return data

    def response(self, data: bytes) -> bytes:
        """Take bytes of the server, and return those for the client."""
        return data

    def refuse(self) -> bytes:
        """Return what the server gets instead of the last result of `request`. Call it only if `can_refuse` is true."""
        raise AssertionError("no request of an unknown protocol can be refused")
