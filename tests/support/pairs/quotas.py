"""Sets quotas in the simulator, where the command line cannot run."""

from __future__ import annotations

import contextlib

from tautolog.client.admin.quotas import ALTER_QUOTAS
from tautolog.protocol.messages import alter_client_quotas as messages
from tautolog.worker import settings
from tautolog.worker.connections.cluster import KnownCluster


async def set_quotas(bootstrap, kind, name, **quotas):
    """Give these quotas to the "user" or the "client-id" with this name."""
    entity = [messages.AlterClientQuotasRequestEntityData(kind, name)]
    entry = messages.AlterClientQuotasRequestEntryData(entity, [messages.OpData(*one) for one in quotas.items()])
    with contextlib.closing(KnownCluster(bootstrap, settings.DEFAULTS, [])) as cluster:
        await cluster.refresh()
        _, answer = await cluster.ask(1, ALTER_QUOTAS, messages.AlterClientQuotasRequest([entry]))
    assert [one.error_message for one in answer.entries if one.error_code] == []
