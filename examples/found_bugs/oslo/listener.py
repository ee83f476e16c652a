"""A notification listener that notes each id in handled.txt. At SIGTERM it stops as the library's manual says."""

import os
import signal
import threading
from pathlib import Path

import oslo_messaging
from oslo_config import cfg


class Endpoint:
    """Handles the notifications of the priority `info`."""

    def info(self, _context: dict, _publisher: str, _event_type: str, payload: dict, _metadata: dict) -> None:
        """Note the id of a notification."""
        with Path("handled.txt").open("a") as handled:
            print(payload["id"], file=handled)


cfg.CONF([])
transport = oslo_messaging.get_notification_transport(cfg.CONF, f"kafka://{os.environ['KAFKA_BOOTSTRAP_SERVERS']}")
targets = [oslo_messaging.Target(topic="notifications")]
listener = oslo_messaging.get_notification_listener(transport, targets, [Endpoint()], executor="threading")

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
listener.start()
stopping.wait()
listener.stop()
listener.wait()
