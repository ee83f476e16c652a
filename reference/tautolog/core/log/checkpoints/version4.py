"""The files that data version 4 had instead of a manifest. They are read once, and removed when the manifest has their content."""

from __future__ import annotations

import re
from typing import Final

from tautolog.protocol.messages._base import Buffer

UNRECOVERED: Final = "unrecovered-logs"
"""Lists the logs with `Note.may_be_torn`."""
LISTS: Final = "partition-folders", UNRECOVERED
"""These files have one folder in each line."""
FILES: Final = (*LISTS, "leader-commits")
"""The last one has the lines of a manifest, with the first two fields of each note."""
LOST_END: Final = "lost-end"
"""A file in the folder of a log that has lost records."""


def decode_loss(content: Buffer) -> tuple[int, int]:
    """Return `Note.lost_end` and `Note.set_aside_to`. A corrupt file gives a loss that only an operator or another replica can end."""
    found = re.fullmatch(rb"(\d{1,19})(?: (\d{1,19}))?", bytes(content).strip())
    return (int(found[1]), int(found[2] or 0)) if found else (2**63 - 1, 0)
