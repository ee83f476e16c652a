"""CRC-32C (Castagnoli), the checksum of a record batch and of the files that belong to a log."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import google_crc32c

from tautolog.protocol.messages._base import Buffer

FAST: Final[bool] = google_crc32c.implementation == "c"
"""Where the library has no wheel, it may be installed in plain Python."""

crc32c: Final[Callable[[Buffer], int]] = google_crc32c.value
"""Return the checksum of a buffer, as an unsigned 32-bit number."""

extended: Final[Callable[[int, bytes], int]] = google_crc32c.extend
"""Given the checksum of some bytes, return that of these bytes followed by more. That of no bytes is 0."""
