"""RabbitMQ: one node with separate folders and ports, so that another RabbitMQ on this machine is not affected."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

from tautolog.common.extras import how_to_install
from tautolog.experiments.systems.system import System
from tautolog.local.ports import free_port

if TYPE_CHECKING:
    from tautolog.experiments.systems.amqp import AmqpClient


class RabbitMQ(System):
    """The server. It also starts Erlang's name server `epmd`, which is stopped together with it."""

    name = "RabbitMQ"
    program = "rabbitmq-server"
    install = "apt-get install rabbitmq-server"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self._names_port = free_port()

    @classmethod
    def find(cls) -> str | None:
        """Find the script of the server. The command of Debian in the PATH would use another user and system folders."""
        script = Path("/usr/lib/rabbitmq/bin/rabbitmq-server")
        return str(script) if script.exists() else super().find()

    @classmethod
    def missing(cls) -> str | None:
        return super().missing() or (
            None if find_spec("pamqp") else f"the package pamqp is not installed: {how_to_install('rabbitmq')}"
        )

    @classmethod
    def version(cls) -> str:
        """The version in the name of its main plugin or its folder, because Erlang takes seconds to start."""
        script = Path(cls.find() or "").resolve()
        plugin = next(script.parent.parent.glob("plugins/rabbit-[0-9]*"), None)
        found = re.search(r"\d+(\.\d+)+", plugin.name if plugin else str(script))
        return found[0] if found else "unknown"

    def connect(self, queue: str, size: int = 100, together: int = 1) -> AmqpClient:
        """A client with a new stream."""
        from tautolog.experiments.systems.amqp import AmqpClient

        return AmqpClient(self.port, queue, size, together)

    def _command(self) -> list[str]:
        return [self.find() or ""]

    def _environment(self) -> Mapping[str, str]:
        folder = str(self.folder.absolute())
        return {
            "HOME": folder,  # for Erlang's cookie
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": str(self._names_port),
            "RABBITMQ_CONFIG_FILE": f"{folder}/none",
            "RABBITMQ_CONF_ENV_FILE": f"{folder}/none",
            "RABBITMQ_DIST_PORT": str(free_port()),
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{folder}/plugins",
            "RABBITMQ_LOG_BASE": folder,
            "RABBITMQ_MNESIA_BASE": folder,
            "RABBITMQ_NODENAME": f"systems{self.port}@localhost",
            "RABBITMQ_NODE_IP_ADDRESS": "127.0.0.1",
            "RABBITMQ_NODE_PORT": str(self.port),
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "-kernel inet_dist_use_interface {127,0,0,1}",
        }

    def stop(self) -> None:
        """Stop the node, and then the name server."""
        super().stop()
        with suppress(FileNotFoundError):
            subprocess.run(["epmd", "-port", str(self._names_port), "-kill"], capture_output=True, check=False)
