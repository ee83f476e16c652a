"""The requests of the page for configs and ACLs. They are read when a page asks, because they are large and rarely change."""

from __future__ import annotations

import re
from typing import Final

from tautolog.client.admin import acls as admin_acls
from tautolog.client.admin import configs as admin_configs
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import connect
from tautolog.client.reading.totals import Row
from tautolog.console import fields
from tautolog.core.metadata.acls import Filter
from tautolog.protocol.errors import ErrorCode

_SECRET_NAME: Final = re.compile(
    r"(?i)(password|passphrase|secret|token|credentials?|jaas\.config|user\.info|[._]key)$"
)
_SECRET_VALUE: Final = re.compile(r"(?i)://[^/\s]*@|(password|secret|token)\s*=|PRIVATE KEY")


def configs(cluster: Cluster, asked: Row) -> Row:
    """The configs of a `broker` or of a `topic`."""
    broker = fields.optional_number(asked, "broker")
    topic = fields.required(asked, "topic") if broker is None else ""
    with connect(cluster) as link:
        link.metadata([])
        found = admin_configs.of_topics(link, [topic]).get(topic) if topic else admin_configs.of_broker(link, broker)
    if found is None:
        raise Failed(cluster.refusal(f"topic {topic}", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, None))
    return {"configs": [config_row(name, found[name]) for name in sorted(found)]}


def config_row(name: str, config: admin_configs.Config) -> Row:
    """A config without its secret. Kafka hides its own, but other brokers may not, and an address can contain a login."""
    value = config.value
    secret = config.sensitive or bool(value and (_SECRET_NAME.search(name) or _SECRET_VALUE.search(value)))
    shown = {"name": name, "value": None if secret else value, "secret": secret}
    return shown | {"source": config.source, "read_only": config.read_only}


def acls(cluster: Cluster, _asked: Row) -> Row:
    """All ACLs, or None if the cluster has no authorizer."""
    try:
        found = admin_acls.matching(cluster, [Filter()])
    except admin_acls.NoAuthorizer:
        return {"acls": None}
    return {"acls": [dict(zip(admin_acls.COLUMNS, row, strict=True)) for row in admin_acls.rows(found)]}
