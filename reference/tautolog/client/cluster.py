"""Opens clients and connections for a Kafka cluster, and turns their errors into one sentence.

The commands use connections of our own (`link.py`). The member of a group and the clients of `record` are those of
kafka-python, which is imported only when one is opened, because the import is slow.
"""

from __future__ import annotations

import re
import socket
import ssl
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from tautolog.client import config_names, tunnel
from tautolog.client import configs as client_config
from tautolog.client import library as client_library
from tautolog.client.connection import Connection, connect
from tautolog.client.errors import LOG_WARNING, Failed, InvalidInput, RefusedCertificate, Unconfirmed, Warn
from tautolog.client.hedging import AllFailed, first_response_in_threads
from tautolog.client.protocol import METADATA, Session, name_of_code
from tautolog.common import advice, values
from tautolog.net.security import tls
from tautolog.net.security.settings import SettingsError
from tautolog.protocol.errors import ErrorCode, ProtocolError
from tautolog.protocol.messages.metadata import MetadataRequest
from tautolog.protocol.scram import LoginError

if TYPE_CHECKING:
    from kafka import KafkaConsumer, KafkaProducer

Address = tuple[str, int]
Value = TypeVar("Value", bool, int, str)

CONNECT_SECONDS: Final = 3.0
"""The timeout for a connection to one bootstrap address."""
ANSWER_SECONDS: Final = 5.0
"""The timeout for the first answer of a bootstrap address."""
TIMEOUT_SECONDS: Final = 10.0
"""The time for retries after a temporary error, such as a missing coordinator. A larger `request.timeout.ms` extends it."""
BACKOFF_MS: Final = 100
"""The default of `retry.backoff.ms`."""
LIMIT_HINT: Final = "it may also have reached a connection limit"
# Python 3.11.2, which Debian 12 has, raises `SSLZeroReturnError` where later versions raise `SSLEOFError`.
_CLOSED: Final = (ssl.SSLEOFError, ssl.SSLZeroReturnError, ConnectionResetError, BrokenPipeError, ProtocolError)
"""The peer has closed the connection. The error depends on whether our request arrived before that."""
BROKEN: Final = (OSError, ProtocolError, LoginError, SettingsError)
"""The errors of a `Connection`."""
_OF_CONNECTIONS: Final = ("client.id", "request.timeout.ms", "retry.backoff.ms", "proxy.url", "socks5.proxy")
"""The client configs, other than those for security, that a `Link` and its connections use."""
_NO_SECRET: Final = re.compile(
    r"security\.protocol|sasl\.(mechanism|username|oauthbearer\.token\.function)|ssl\..*\.(location|type|algorithm)"
)


def _options_for_connections(by_hand: dict[str, str]) -> Iterator[str]:
    """Repeat the `-X` that another command needs to connect. Advice ends up in logs and tickets, so the user has to fill in each secret."""
    for name, value in by_hand.items():
        if name in _OF_CONNECTIONS or name.startswith(client_config.SECURITY):
            is_shown = _NO_SECRET.fullmatch(name) or (name in _OF_CONNECTIONS and "@" not in value)
            yield from ("-X", f"{name}={value if is_shown else 'SECRET'}")


class Cluster:
    """The addresses and the client configs of a cluster. `str` gives its name for messages.

    `properties` override the configs `from_file`. `file` is their source. `warn` gets the warnings of all code that uses this cluster.
    """

    def __init__(
        self,
        bootstrap: str,
        properties: dict[str, str],
        from_file: dict[str, str] | None = None,
        warn: Warn = LOG_WARNING,
        file: Path | None = None,
    ) -> None:
        self.warn: Warn = lambda text: warn(self.advise(text))
        by_hand = config_names.standard(properties)
        self._options = ["--bootstrap", bootstrap, *(["--command-config", str(file.absolute())] if file else [])]
        self._options += _options_for_connections(by_hand)
        configs = config_names.standard(from_file or {}) | by_hand
        self.security, self.properties = client_config.split(configs, chosen="security.protocol" in by_hand)
        self.properties.pop("bootstrap.servers", None)
        try:
            self.addresses = values.brokers(bootstrap, self.security.protocol.name if self.security else "PLAINTEXT")
        except ValueError as error:
            raise InvalidInput(f"--bootstrap {error}") from None
        self.name = ",".join(f"{host}:{port}" for host, port in self.addresses)
        self._by_hand = by_hand.keys()
        self._checked = False
        self._used = set(_OF_CONNECTIONS)
        self._unused: list[str] = []
        """The names after `-X` that only a producer or a consumer uses, and that no such client has got yet."""

    def __str__(self) -> str:
        return self.name

    def advise(self, text: str) -> str:
        """Return a text for the user, in which each advised command reaches this cluster, or none."""
        return advice.with_options(text, self._options)

    def ignore(self, *names: str) -> None:
        """Leave out client configs that would make this command wrong. A file of an application may have them."""
        for name in names:
            if self.properties.pop(name, None) is not None and name in self._by_hand:
                self.warn(f"-X {name} is ignored, because this command sets it")

    def take(self, name: str, *, from_file: bool = True) -> str | None:
        """Return the value of a config that the command applies itself. No client gets it."""
        value = self.properties.pop(name, None)
        return value if from_file or name in self._by_hand else None

    def use(self, name: str, default: Value) -> Value:
        """Return a client config with the type of its default, and count it as used."""
        self._used.add(name)
        text = self.config(name)
        return default if text is None else cast("Value", config_names.typed(name, text, type(default)))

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
            try:
                client.close(timeout=1)
            except KafkaTimeoutError:
                # The command has failed, and its open sends are given up. `close` begins with `flush`, and after its timeout the
                # producer would stay open and could still write them.
                client.flush = lambda *_, **__: None
                with suppress(KafkaTimeoutError):  # it must not hide the error of the command
                    client.close(timeout=0)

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
        from kafka.errors import BrokerResponseError, KafkaError, KafkaTimeoutError

        try:
            yield
        except BrokerResponseError as error:
            code, text = error.errno, str(error.args[0]) if error.args else ""
            raise Failed(self.refusal("the request", code, text)) from None
        except KafkaTimeoutError as error:
            raise Failed(f"{self} did not respond in time: {error.args[0] if error.args else error}") from None
        except KafkaError as error:
            raise Failed(f"{self} cannot be used: {error}") from None

    def first_connection(self, answer_ms: int, without: Collection[Address] = ()) -> tuple[Address, Connection]:
        """Return a bootstrap address that answers, and a connection to it. The addresses in `without` have failed."""
        self._check_names()
        for address in self._answering(without):
            with suppress(*BROKEN):
                return address, self.connection(address, answer_ms)
        raise Failed(self.why_silent())

    def connection(self, address: Address, answer_ms: int) -> Connection:
        """Connect to a broker and log in. `answer_ms` is the default of `request.timeout.ms`. Raises one of `BROKEN`."""
        new_socket = partial(self._socket, *address, self.timeout_ms(answer_ms) / 1000)
        return connect(new_socket, address[0], self.security, self.config("client.id") or "tautolog")

    def timeout_ms(self, default: int) -> int:
        """Return the client config `request.timeout.ms`."""
        return self._milliseconds("request.timeout.ms", default, least=1)

    @property
    def backoff_seconds(self) -> float:
        """The pause before a request is repeated."""
        return self._milliseconds("retry.backoff.ms", BACKOFF_MS, least=0) / 1000

    @property
    def retry_seconds(self) -> float:
        """How long a request is repeated."""
        return max(TIMEOUT_SECONDS, self.timeout_ms(1) / 1000)

    def _milliseconds(self, name: str, default: int, *, least: int) -> int:
        text = self.config(name) or str(default)
        number = int(config_names.typed(name, text, int))
        if not least <= number < 2**31:
            raise InvalidInput(f"the client config {name}: {text!r} is not a number from {least} to {2**31 - 1}")
        return number

    def warn_of_unused(self) -> None:
        """Name the configs after `-X` that have had no effect. Only its end tells which clients a command opens."""
        for name in self._unused:
            # or else the command has taken it, or has said that it ignores it
            if name in self.properties and name not in self._used:
                self.warn(f"-X: this command does not use {name}")

    def config(self, name: str) -> str | None:
        """Return the value of a client config, by its name in Java."""
        return self.properties.get(name)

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
                failure = Unconfirmed if result.error_code in _UNFINISHED else Failed
                raise failure(self.refusal(what, result.error_code, result.error_message))

    def refusal(self, what: str, code: int, message: str | None) -> str:
        """Return the message for an error code. `what` is the subject, such as "topic orders"."""
        if code in _PLAIN:
            return f"{what} {_PLAIN[code]} on {self}"
        because = f": {message.rstrip('.')}" if message else ""
        verb = "did not confirm" if code in _UNFINISHED else "refused"
        return f"{self} {verb} {what}{because} ({name_of_code(code)})"

    def _connect(self, client: Any, config: dict[str, Any]) -> Any:
        from kafka.errors import KafkaConfigurationError, KafkaError

        self._check_names()
        by_hand = {name: value for name, value in self.properties.items() if name in self._by_hand}
        options = {
            "bootstrap_servers": [f"{host}:{port}" for host, port in self.addresses],
            "client_id": "tautolog",
            "bootstrap_timeout_ms": int(1000 * ANSWER_SECONDS),
            **client_config.tuning(client.DEFAULT_CONFIG, config, self.properties, by_hand),
            **({} if self.security is None else client_config.for_kafka_python(self.security)),
        }
        self._unused = [name for name in self._unused if name.replace(".", "_") not in options]
        one_by_one = ({"bootstrap_servers": f"{host}:{port}"} for host, port in self._for_the_library())
        for servers in one_by_one if self._proxy is None else [{}]:
            try:
                return client(**options | servers)
            except (KafkaConfigurationError, AssertionError, ValueError) as error:
                raise InvalidInput(f"the client configuration is invalid: {error}") from None
            except (KafkaError, OSError):
                continue
        raise Failed(self.why_silent())

    def _check_names(self) -> None:
        """Refuse a name after `-X` that no client has, and name those of the file. Either may be a typing error."""
        if self._checked:
            return
        self._checked = True
        others = [name for name in self.properties if name not in self._used]
        unknown = [name for name in others if not config_names.is_common(name) and not _is_client_config(name)]
        for name in (name for name in others if name in self._by_hand):
            if name in unknown:
                raise InvalidInput(f"-X {name}: the client has no config with this name")
            if not _is_client_config(name) or name in client_config.UNUSED or name.endswith("serializer"):
                self.warn(f"-X: this command does not use {name}")
            else:
                self._unused.append(name)
        client_config.unused(unknown, self.warn)

    def _for_the_library(self) -> Iterator[Address]:
        """Yield the addresses that return metadata, or else the first one that answers at all.

        The library needs `ANSWER_SECONDS` to give an address up, and its consumer then leaves a thread behind.
        """
        answering = self._answering()
        first = next(answering)
        serving = filter(self._has_metadata, chain([first], answering) if len(self.addresses) > 1 else ())
        yield next(serving, first)
        yield from serving

    def _has_metadata(self, address: Address) -> bool:
        with suppress(*BROKEN), closing(self.connection(address, int(1000 * ANSWER_SECONDS))) as connection:
            if (version := connection.version(METADATA)) is not None:
                connection.ask(METADATA.key, version, MetadataRequest([], allow_auto_topic_creation=False))
            return True
        return False

    def _answering(self, without: Collection[Address] = ()) -> Iterator[Address]:
        """Yield each address that answers, when the one before it has failed.

        Its broker may have stopped since. A connection that is closed at once counts as an answer, too.
        """
        failed = {*without}
        while others := [one for one in self.addresses if one not in failed]:
            try:
                address = self._first_to_answer(others)
            except Failed:
                if failed:  # that one has failed says more than that the others are down
                    return
                raise
            yield address
            failed.add(address)

    def _first_to_answer(self, addresses: Sequence[Address]) -> Address:
        """Return the first address that answers. The client library waits for a random one, which may hang.

        Fails at once, with the reason, if no address accepts a connection. It logs in, because the library does not say why that fails.
        """
        try:
            return first_response_in_threads(addresses, self._probe, (Failed, OSError))[0]
        except AllFailed as failed:
            errors = failed.errors
        if refusals := [error for error in errors if isinstance(error, Failed)]:
            raise refusals[-1]
        last = errors[-1]
        reason = (
            "no response in time" if isinstance(last, TimeoutError) else getattr(last, "strerror", None) or str(last)
        )
        raise Failed(
            f"no broker can be reached at {self}: {reason.lower()}; check the address, and that the broker is running"
        )

    def _probe(self, address: Address) -> None:
        """Wait for the first answer. Raises `OSError` if the address cannot be reached, and `Failed` for other reasons."""
        host, port = address

        def new_socket() -> socket.socket:
            connected = self._socket(host, port, CONNECT_SECONDS)
            connected.settimeout(ANSWER_SECONDS)
            return connected

        try:
            if self.security is not None:
                connect(new_socket, host, self.security, "tautolog").close()
                return
            with new_socket() as connection:
                connection.sendall(Session("tautolog").request(*Session.first_request()))
                try:
                    with suppress(ConnectionResetError):
                        connection.recv(1)
                except TimeoutError:
                    raise Failed(self.why_silent()) from None
        except _CLOSED:
            check = "check security.protocol and the certificate of this client"
            raise Failed(f"{host}:{port} closed the connection; {check}; {LIMIT_HINT}") from None
        except ssl.SSLCertVerificationError as error:
            raise RefusedCertificate(f"cannot connect to {host}:{port}: {tls.explain(error)}") from None
        except (ssl.SSLError, LoginError, SettingsError) as error:
            why = tls.explain(error) if isinstance(error, ssl.SSLError) else error
            raise Failed(f"cannot connect to {host}:{port}: {why}") from None

    def why_silent(self) -> str:
        """Return the message for a cluster that has answered no request."""
        hint = "if it requires TLS or SASL, use --command-config"
        if self.security is not None:
            hint = "check security.protocol"
        return f"{self} accepts connections but does not respond like a Kafka broker; {hint}; {LIMIT_HINT}"


_PLAIN: Final[dict[int, str]] = {
    ErrorCode.TOPIC_ALREADY_EXISTS: "already exists",
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "does not exist",
    ErrorCode.GROUP_ID_NOT_FOUND: "does not exist",
    ErrorCode.NON_EMPTY_GROUP: "still has members",
}
"""The messages for some error codes."""
_UNFINISHED: Final = frozenset({ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NETWORK_EXCEPTION})
"""These errors are no refusal, because the cluster may still carry out the request."""
_TEMPORARY: Final = frozenset(
    {
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.INCONSISTENT_TOPIC_ID,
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


def is_temporary(code: int) -> bool:
    """Whether the same request may succeed after a new look at the leaders and the coordinators."""
    return code in _TEMPORARY


def _is_client_config(name: str) -> bool:
    client_library.require()
    from kafka import KafkaConsumer, KafkaProducer

    return any(name.replace(".", "_") in one.DEFAULT_CONFIG for one in (KafkaConsumer, KafkaProducer))
