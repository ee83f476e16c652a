"""Sends the notifications with the ids 1 to 3,000."""

import os

import oslo_messaging
from oslo_config import cfg

cfg.CONF([])
transport = oslo_messaging.get_notification_transport(cfg.CONF, f"kafka://{os.environ['KAFKA_BOOTSTRAP_SERVERS']}")
notifier = oslo_messaging.Notifier(transport, "shop", driver="messagingv2", topics=["notifications"])
for number in range(1, 3001):
    notifier.info({}, "order.placed", {"id": number})
transport.cleanup()
