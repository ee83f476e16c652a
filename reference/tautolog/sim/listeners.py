"""Gives a simulated broker the logins and the limits for clients that `tautolog.net.run` gives a real one. There is no TLS."""

from __future__ import annotations

from typing import Any

from tautolog.core.runtime.node import CONTROLLERS
from tautolog.net.security.login import connections_of
from tautolog.net.security.policy import Security
from tautolog.net.server.client_limits import ClientLimits
from tautolog.net.server.listener import Limits
from tautolog.net.server.node import Say
from tautolog.net.server.server import Endpoint


def as_configured(broker: Any, endpoint: Endpoint, say: Say) -> Endpoint:
    """Let the listener for clients follow the configs and the quotas of its broker. Requests take no time, as all steps."""
    if endpoint.name == CONTROLLERS:
        return endpoint
    security = Security(broker.config, [endpoint.name], CONTROLLERS, say)
    security.attach(broker.config, lambda: broker.image.users)
    broker.metadata.subscribe(security.note_revocations)
    limits = Limits(of_clients=ClientLimits(broker, clock=lambda: 0.0))
    return endpoint._replace(limits=limits, connection=connections_of(security.policies[endpoint.name]))
