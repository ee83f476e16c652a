"""Connects the commands to a Kafka cluster: shared options, clients and error messages.

The commands work with any Kafka cluster. They use the public interface of kafka-python, which is imported when a command runs, so
that `--help` stays fast. For all else they have connections of their own (`reading/link.py`). An error of the cluster exits with 1,
wrong usage with 64.
"""

from __future__ import annotations

import re
import select
import socket
import ssl
import struct
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Final, TypeVar

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.client import configs as client_config
from tautolog.client import library as client_library
from tautolog.client import tunnel
from tautolog.client.connection import Connection
from tautolog.core.errors import ErrorCode, ProtocolError
from tautolog.core.security.scram import LoginError
from tautolog.extras import how_to_install
from tautolog.net.security import tls
from tautolog.net.security.settings import SettingsError

if TYPE_CHECKING:
    from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer

BOOTSTRAP: Final = "127.0.0.1:9092"
CONNECT_SECONDS: Final = 3.0
"""The timeout for a connection to one bootstrap address."""
NEXT_SECONDS: Final = 0.5
"""When an address has not answered after this time, the next one is asked too."""
ANSWER_SECONDS: Final = 5.0
"""The timeout for the first answer, when all addresses are asked."""
API_VERSIONS: Final = struct.pack(">ihhih", 10, 18, 0, 1, -1)
"""An ApiVersions request, version 0. A broker answers it without authentication."""
TIMEOUT_SECONDS: Final = 10.0
"""The time for retries after a temporary error, such as a missing coordinator."""
LIMIT_HINT: Final = "it may also have reached a limit of connections"
_CLOSED: Final = (ssl.SSLEOFError, ConnectionResetError, BrokenPipeError, ProtocolError)
"""The peer has closed the connection. The error depends on whether our request arrived before that."""
BROKEN: Final = (OSError, ProtocolError, LoginError, SettingsError)
"""The errors of a `Connection`."""
_OF_CONNECTIONS: Final = ("client.id", "request.timeout.ms", "proxy.url", "socks5.proxy")
"""The client configs, other than those for security, that a `Connection` uses."""

Result = TypeVar("Result")


class Failed(click.ClickException):
    """The cluster refused a request or did not answer. Exit code 1."""

    exit_code = 1

    def show(self, file: IO[Any] | None = None) -> None:
        """Print the message on standard error."""
        printing.problem(self.format_message(), file)


command_config_option = click.option(
    "--command-config",
    metavar="FILE",
    type=click.Path(path_type=Path),
    envvar="TAUTOLOG_COMMAND_CONFIG",
    show_envvar=True,
    help="Read client configs from a file with lines NAME=VALUE, such as those for TLS and SASL.",
)


def cluster_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options `--bootstrap`, `--command-config` and `-X`. The command gets them as one `cluster` argument."""

    def wrapped(
        *args: Any, bootstrap: str, command_config: Path | None, properties: tuple[str, ...], **kwargs: Any
    ) -> Any:
        _check_texts(click.get_current_context())
        from_file = client_config.read(command_config)
        configured = from_file.pop("bootstrap.servers", bootstrap)
        if click.get_current_context().get_parameter_source("bootstrap") is click.core.ParameterSource.DEFAULT:
            bootstrap = configured
        return command(*args, cluster=Cluster(bootstrap, pairs(properties, "-X"), from_file), **kwargs)

    wrapped.__doc__ = command.__doc__
    wrapped.__name__ = command.__name__
    wrapped.__click_params__ = getattr(command, "__click_params__", [])  # type: ignore[attr-defined]  # click keeps the options here until the command is made
    named = click.option(
        "--bootstrap",
        metavar="HOST:PORT,…",
        default=BOOTSTRAP,
        envvar="TAUTOLOG_BOOTSTRAP",
        show_default=True,
        show_envvar=True,
        help="Addresses of brokers in the cluster.",
    )
    more = click.option(
        "-X",
        "properties",
        metavar="NAME=VALUE",
        multiple=True,
        help="Set a client config, by its name in Kafka, such as security.protocol=SASL_SSL. Repeatable.",
    )
    return named(command_config_option(more(wrapped)))


def _check_texts(context: click.Context) -> None:
    """Refuse an argument that no request can carry. kafka-python would wait for ever for the answer."""
    for parameter in context.command.params:
        given = context.params.get(parameter.name or "")
        if parameter.type is click.STRING:
            for text in given if isinstance(given, tuple) else [given]:
                if isinstance(text, str) and text.encode(errors="replace").decode() != text:
                    raise Usage(f"{text} is not valid UTF-8")


def pairs(texts: tuple[str, ...], option: str) -> dict[str, str]:
    """Read the NAME=VALUE texts of a repeatable option."""
    found = {}
    for text in texts:
        name, equals, value = text.partition("=")
        if not equals or not name:
            raise Usage(f"{option} {text!r}: write NAME=VALUE")
        found[name] = value
    return found


class Cluster:
    """The cluster of a command. `str` gives its name for messages. `properties` override the configs `from_file`."""

    def __init__(self, bootstrap: str, properties: dict[str, str], from_file: dict[str, str] | None = None) -> None:
        self.addresses = [_address(part) for part in bootstrap.split(",") if part.strip()]
        if not self.addresses:
            raise Usage("--bootstrap is empty: give HOST:PORT")
        self.name = ",".join(f"{host}:{port}" for host, port in self.addresses)
        self.security, self.properties = client_config.split((from_file or {}) | properties)
        self._optional = [name for name in self.properties if name not in properties]
        self._checked = False
        """Whether each config has been used by a client, or has been named as one without effect."""

    def __str__(self) -> str:
        return self.name

    def ignore(self, *names: str) -> None:
        """Leave out client configs that would make this command wrong, and say so. A file of an application may have them."""
        for name in list(self.properties):
            if name.replace("_", ".") in names:
                del self.properties[name]
                printing.problem(f"{name} is ignored, because this command chooses it")

    @contextmanager
    def admin(self, **config: Any) -> Iterator[KafkaAdminClient]:
        """Open an admin client and close it at the end."""
        client_library.require()
        from kafka import KafkaAdminClient

        client = self._connect(KafkaAdminClient, config)
        try:
            with self.failures():
                yield client
        finally:
            client.close()

    @contextmanager
    def producer(self, **config: Any) -> Iterator[KafkaProducer]:
        """Open a producer. Closing it waits for open sends, unless the command failed."""
        client_library.require()
        from kafka import KafkaProducer
        from kafka.errors import KafkaTimeoutError

        client = self._connect(KafkaProducer, config)
        try:
            with self.failures():
                yield client
                client.flush(timeout=TIMEOUT_SECONDS)
        finally:
            with suppress(KafkaTimeoutError):  # the command has failed, and its open sends are given up
                client.close(timeout=1)

    @contextmanager
    def consumer(self, **config: Any) -> Iterator[KafkaConsumer]:
        """Open a consumer without automatic commits. At the end it leaves its group."""
        client_library.require()
        from kafka import KafkaConsumer

        client = self._connect(KafkaConsumer, {"enable_auto_commit": False, **config})
        try:
            with self.failures():
                yield client
        finally:
            client.close(autocommit=False, timeout_ms=2000)

    @contextmanager
    def failures(self) -> Iterator[None]:
        """Turn exceptions of the client library into one message."""
        from kafka.errors import BrokerResponseError, KafkaError, KafkaTimeoutError, UnsupportedCodecError

        try:
            yield
        except BrokerResponseError as error:
            code, text = error.errno, str(error.args[0]) if error.args else ""
            raise Failed(self.refusal("the request", code, text)) from None
        except KafkaTimeoutError as error:
            raise Failed(f"{self} did not answer in time: {error.args[0] if error.args else error}") from None
        except UnsupportedCodecError as error:
            raise Failed(f"{error.args[0] if error.args else error}: {how_to_install('codecs')}") from None
        except KafkaError as error:
            raise Failed(f"{self} cannot be used: {error}") from None

    def first_connection(self, answer_ms: int) -> tuple[tuple[str, int], Connection]:
        """Return a bootstrap address that answers, and a connection to it."""
        if not self._checked:
            self._checked = True
            others = [name for name in self.properties if name.replace("_", ".") not in _OF_CONNECTIONS]
            for name in (name for name in others if name not in self._optional):
                if not _is_client_config(name):
                    raise Usage(f"-X {name}: the client has no config with this name")
                printing.problem(f"-X: this command does not use {name}")
            client_config.unused([name for name in others if name in self._optional])
        address = self._first_to_answer()
        try:
            return address, self.connection(address, answer_ms)
        except BROKEN:
            raise self._silent() from None

    def connection(self, address: tuple[str, int], answer_ms: int) -> Connection:
        """Connect to a broker and log in. `answer_ms` is the default of `request.timeout.ms`. Raises one of `BROKEN`."""
        timeout = self.config("request.timeout.ms") or str(answer_ms)
        if not timeout.isdecimal() or not 0 < int(timeout) < 2**31:
            raise Usage(f"-X request.timeout.ms: {timeout!r} is not a number from 1 to {2**31 - 1}")
        connected = self._socket(*address, int(timeout) / 1000)
        return Connection(connected, address[0], self.security, self.config("client.id") or "tautolog")

    def config(self, name: str) -> str | None:
        """Return the value of a client config. kafka-python's spelling of the name counts, too."""
        return self.properties.get(name) or self.properties.get(name.replace(".", "_"))

    @property
    def _proxy(self) -> str | None:
        return self.config("proxy.url") or self.config("socks5.proxy")

    def _socket(self, host: str, port: int, seconds: float) -> socket.socket:
        if self._proxy is None:
            return socket.create_connection((host, port), seconds)
        return tunnel.connect(self._proxy, host, port, seconds)

    def check(self, what: str, *results: Any) -> None:
        """Fail if one of these parts of an answer has an error."""
        for result in results:
            if result.error_code:
                raise Failed(self.refusal(what, result.error_code, result.error_message))

    def refusal(self, what: str, code: int, message: str | None) -> str:
        """Return the message for an error code. `what` is the subject, such as "topic orders"."""
        if code in _PLAIN:
            return f"{what} {_PLAIN[code]} on {self}"
        try:
            name = ErrorCode(code).name
        except ValueError:  # an error code of a newer Kafka
            name = f"error {code}"
        because = f": {message.rstrip('.')}" if message else ""
        return f"{self} refused {what}{because} ({name})"

    def _connect(self, client: Callable[..., Any], config: dict[str, Any]) -> Any:
        from kafka.errors import KafkaConfigurationError, KafkaError

        if not self._checked:
            client_config.unused([name for name in self._optional if not _is_client_config(name)])
        self._checked = True
        options = {
            "bootstrap_servers": [f"{host}:{port}" for host, port in self.addresses],
            "client_id": "tautolog",
            "bootstrap_timeout_ms": int(1000 * ANSWER_SECONDS),
            **config,
            **self._client_config(client),
        }
        if self._proxy is None:
            options["bootstrap_servers"] = "{}:{}".format(*self._first_to_answer())
        try:
            return client(**options)
        except (KafkaConfigurationError, AssertionError, ValueError) as error:
            raise Usage(f"the client refuses its configuration: {error}") from None
        except (KafkaError, OSError):
            raise self._silent() from None

    def _client_config(self, client: Any) -> dict[str, Any]:
        """Return the configs with the names and types of the client library."""
        known = client.DEFAULT_CONFIG
        found = {} if self.security is None else client_config.for_kafka_python(self.security)
        for name, value in self.properties.items():
            key = name.replace(".", "_")
            if key not in known:
                if name in self._optional:
                    continue
                raise Usage(f"-X {name}: the client has no config with this name")
            kind = type(known[key])
            try:
                found[key] = value.lower() == "true" if kind is bool else kind(value) if kind in {int, float} else value
            except ValueError:
                raise Usage(f"-X {name}: {value!r} is not a number") from None
        return found

    def _first_to_answer(self) -> tuple[str, int]:
        """Return the first address that answers. The client library waits for a random one, which may hang.

        Fails at once, with the reason, if no address accepts a connection. It logs in, because the library does not say why that fails.
        """
        reason = refusal = ""
        with ExitStack() as stack:
            asked: dict[socket.socket, tuple[str, int]] = {}
            for host, port in self.addresses:
                try:
                    connection = stack.enter_context(self._socket(host, port, CONNECT_SECONDS))
                    if self.security is not None:
                        connection.settimeout(ANSWER_SECONDS)
                        Connection(connection, host, self.security, "tautolog").close()
                        return host, port
                    connection.sendall(API_VERSIONS)
                except _CLOSED:
                    check = "check security.protocol and the certificate of this client"
                    refusal = f"{host}:{port} closes the connection; {check}; {LIMIT_HINT}"
                    continue
                except (ssl.SSLError, LoginError, SettingsError) as error:
                    refusal = f"cannot connect to {host}:{port}: {tls.explain(error) if isinstance(error, ssl.SSLError) else error}"
                    continue
                except OSError as error:
                    reason = "no answer in time" if isinstance(error, TimeoutError) else error.strerror or str(error)
                    continue
                asked[connection] = host, port
                answered, _, _ = select.select(asked, [], [], NEXT_SECONDS)
                if answered:
                    return asked[answered[0]]
            if not asked:
                raise Failed(refusal or f"no broker can be reached at {self}: {reason.lower()}")
            answered, _, _ = select.select(asked, [], [], ANSWER_SECONDS)
            if answered:
                return asked[answered[0]]
        raise self._silent()

    def _silent(self) -> Failed:
        hint = "if it needs TLS or a login, use --command-config"
        if self.security is not None:
            hint = "check security.protocol"
        return Failed(f"{self} accepts connections but does not answer as a Kafka broker; {hint}; {LIMIT_HINT}")


_PLAIN: Final[dict[int, str]] = {
    ErrorCode.TOPIC_ALREADY_EXISTS: "already exists",
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "does not exist",
    ErrorCode.GROUP_ID_NOT_FOUND: "does not exist",
    ErrorCode.NON_EMPTY_GROUP: "still has members",
}
"""The messages for some error codes."""

_TEMPORARY: Final = frozenset(
    {
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.REPLICA_NOT_AVAILABLE,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.OFFSET_NOT_AVAILABLE,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.UNSTABLE_OFFSET_COMMIT,
    }
)

_RESULT = re.compile(r"\[Error (-?\d+)\] \w+(?:: (.*))?", re.DOTALL)


def error_in(result: str | None) -> tuple[int, str] | None:
    """Return the code and the message of a result of the admin client, or None for success.

    >>> error_in("OK")
    >>> error_in("[Error 40] InvalidConfigurationError: Unknown topic config name: x")
    (40, 'Unknown topic config name: x')
    """
    if result is None or result == "OK":
        return None
    found = _RESULT.fullmatch(result)
    return (int(found[1]), found[2] or "") if found else (int(ErrorCode.UNKNOWN_SERVER_ERROR), result)


def is_temporary(code: int) -> bool:
    """Whether the same request may succeed after a new look at the leaders and the coordinators."""
    return code in _TEMPORARY


def with_retries(call: Callable[[], Result]) -> Result:
    """Repeat a call while the cluster gives a temporary error. The admin client does not retry these itself."""
    from kafka.errors import KafkaError, KafkaTimeoutError

    deadline, pause = time.monotonic() + TIMEOUT_SECONDS, threading.Event()
    while True:
        try:
            return call()
        except KafkaError as error:
            if not error.retriable or isinstance(error, KafkaTimeoutError) or time.monotonic() > deadline:
                raise
        pause.wait(0.1)


def _address(text: str) -> tuple[str, int]:
    host, colon, port = text.strip().rpartition(":")
    if not colon:
        host, port = text.strip(), "9092"
    if not host or not port.isdecimal() or not 0 < int(port) < 65536:
        raise Usage(f"--bootstrap: {text.strip()!r}: write HOST:PORT")
    return host.strip("[]"), int(port)


def _is_client_config(name: str) -> bool:
    client_library.require()
    from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer

    return any(name.replace(".", "_") in one.DEFAULT_CONFIG for one in (KafkaAdminClient, KafkaConsumer, KafkaProducer))
