"""ReportLogs, version 0: a broker tells the controller what its logs have, for partitions without a leader or with too short a one.

Only Tautolog has this API.
"""

from __future__ import annotations

from tautolog.core.runtime.node import Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.report_logs import ReportLogsRequest, ReportLogsResponse


def handle(broker: Services, peer: Peer, request: Request) -> None:  # noqa: ARG001  # every handler is called alike
    """Use the reports. The epoch in the answer tells the broker when another controller needs them again."""
    assert isinstance(request.body, ReportLogsRequest)
    error = broker.brokers.by_logs.report(request.body)
    broker.controller.answer(request.token, ReportLogsResponse(error, broker.quorum.epoch))
