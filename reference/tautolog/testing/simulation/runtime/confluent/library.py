"""Where the versions of confluent-kafka differ, the simulated clients follow the installed one."""

from __future__ import annotations

import re
from typing import Final

import confluent_kafka

_VERSION: Final = tuple(map(int, re.findall(r"\d+", str(confluent_kafka.__version__))[:3]))

CREATES_MESSAGES: Final = _VERSION >= (2, 13)
"""Whether Python code can create a `Message`."""
POLLS_IN_CHUNKS: Final = _VERSION >= (2, 13)
"""Whether `poll` and `flush` wait in chunks, between which the handlers of signals run."""
CONSUMES_IN_CHUNKS: Final = (2, 13) <= _VERSION < (2, 15, 1)
"""Whether `consume` does so, too. It then returns after the first chunk that has a message."""
SERIALIZES_CONSUMERS: Final = _VERSION >= (2, 16)
"""Whether only one thread at a time can be in the methods of a consumer."""
WARNS_OF_FAILED_ABORT: Final = _VERSION >= (2, 16)
"""Whether `Producer.close` warns if it cannot abort the transaction."""
