"""Lets a cluster adopt its object store (`tautolog.core.remote.claims`)."""

from __future__ import annotations

import time
from typing import Final

from tautolog.client.admin import configs
from tautolog.client.errors import Failed
from tautolog.client.link import Link
from tautolog.client.reading import own_problems
from tautolog.client.reading.partitions import look
from tautolog.core.remote.claims import ADOPT, READ_ONLY

PATIENCE_S: Final = 30
_PAUSE_S: Final = 0.2


def adopt(link: Link) -> bool:
    """Order the adoption, and wait for it. Return False if the store is not read-only.

    Then nothing is sent, because another Kafka would store the order as an unknown config.
    """
    if not _is_read_only(link):
        return False
    configs.change_broker(link, None, {ADOPT: "true"})
    deadline_s = time.monotonic() + PATIENCE_S
    while _is_read_only(link):
        if time.monotonic() > deadline_s:
            raise Failed(
                "the controller cannot write its claim to the object store yet, and keeps trying; see `tautolog cluster health`"
            )
        time.sleep(_PAUSE_S)
    return True


def _is_read_only(link: Link) -> bool:
    return any(problem.kind == READ_ONLY for problem in own_problems.read(link, look(link)))
