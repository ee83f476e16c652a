"""The security of the listeners of one node, from its configs.

Wrong configs raise `SettingsError` at the start. Later, each new connection checks whether a config or a PEM file has changed. So
certificates are renewed without a restart. If the new state cannot be used, the old one stays, and the log has one warning.
"""

from __future__ import annotations

import os
import secrets
import ssl
from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Source
from tautolog.core.security import scram
from tautolog.net.node import Say
from tautolog.net.security import tls
from tautolog.net.security.client import MECHANISMS, ClientSecurity
from tautolog.net.security.mechanisms import Mechanism, Users, with_plain, with_scram, with_token
from tautolog.net.security.names import MappingRules
from tautolog.net.security.settings import OAUTHBEARER, PLAIN, SecurityProtocol, Settings, SettingsError, jaas_options

if TYPE_CHECKING:
    from tautolog.net.security.tokens import Tokens

_FILES: Final = ("ssl.keystore.location", "ssl.key.location", "ssl.truststore.location")
_OF_AUTHORIZER: Final = ("super.users", "allow.everyone.if.no.acl.found")
_CLASSES: Final = (
    "principal.builder.class",
    "sasl.server.callback.handler.class",
    "sasl.oauthbearer.jwt.validator.class",
)


class Security:
    """The policies of all listeners by name. `nodes` is the name of the listener for other nodes.

    They are checked before the broker exists. `attach` then connects them to its configs and its users.
    """

    def __init__(self, config: BrokerConfig, clients: Sequence[str], nodes: str | None, say: Say) -> None:
        self.config = config
        self.say = say
        self._nodes = nodes
        self.users: Users = dict
        self.configured_users = False
        """Whether `sasl.jaas.config` of a listener for clients has users."""
        self.policies = {name: Policy(self, name, for_nodes=name == nodes) for name in filter(None, (*clients, nodes))}
        if bool(config.get_str("first.user.name")) != bool(config.get_str("first.user.password")):
            raise SettingsError("first.user.name and first.user.password belong together: set both")
        logins = any(self.policies[name].needs_login for name in clients)
        if logins and nodes and not self.policies[nodes].needs_login and not config.allows_anonymous(nodes):
            raise SettingsError(
                f"clients must log in, but anybody could act as a node on the listener {nodes}: "
                f"give it SASL or ssl.client.auth=required, or set allow.anonymous.listeners={nodes}"
            )

    def attach(self, config: BrokerConfig, users: Users) -> None:
        """Follow the configs and the users of the running broker."""
        self.config, self.users = config, users
        for policy in self.policies.values():
            policy.start()
        for name, reason in self._without_effect():
            self.say("warning", f"{name} has no effect: {reason}")

    def _without_effect(self) -> Iterator[tuple[str, str]]:
        """The configs that ask for a protection which this node does not have, each with the reason."""
        config = self.config
        prefixes = tuple(f"listener.name.{name.lower()}." for name in self.policies)
        for name in dict(config.all_layers())[Source.STATIC_BROKER]:
            if name.startswith("listener.name.") and not name.startswith(prefixes):
                yield name, f"the listeners have the prefixes {' '.join(prefixes)}"
            if name in _OF_AUTHORIZER and not config.get_str("authorizer.class.name"):
                yield name, "without authorizer.class.name, each client may do everything"
        for prefix, policy in zip(prefixes, self.policies.values(), strict=True):
            if policy.ignores_client_auth():
                yield "ssl.client.auth", f"the listener {policy.name} has SASL, so it needs {prefix}ssl.client.auth"
        if self._nodes and not self.policies[self._nodes].protocol.tls:
            reason = f"all traffic between nodes uses the listener {self._nodes}, which has no TLS"
            named = self.policies.get(config.get_str("inter.broker.listener.name").upper())
            if named and named.protocol.tls:
                yield "inter.broker.listener.name", reason
            if config.get_str("security.inter.broker.protocol").endswith("SSL"):
                yield "security.inter.broker.protocol", reason


class Loaded(NamedTuple):
    """The part of a policy that can be renewed. With `client`, this node calls the same listener of other nodes."""

    tls: ssl.SSLContext | None
    rules: MappingRules | None
    mechanisms: dict[str, Mechanism]
    client: ClientSecurity | None


class Policy:
    """The security of one listener."""

    def __init__(self, security: Security, name: str, *, for_nodes: bool) -> None:
        self.name = name
        self.protocol = protocol_of(security.config, name, for_nodes=for_nodes)
        self._security = security
        self._for_nodes = for_nodes
        self._open = for_nodes or security.config.allows_anonymous(name)
        self._tokens: Tokens | None = None
        self._started = False
        self._loaded = Loaded(None, None, {}, None)
        if self.protocol is not SecurityProtocol.PLAINTEXT:
            self._version = self._present_version()
            try:
                self._loaded = self._load()
            except SettingsError as error:
                raise SettingsError(f"listener {name}: {error}") from None
        context = self._loaded.tls
        self.needs_login = self.protocol.sasl or (context is not None and context.verify_mode is ssl.CERT_REQUIRED)

    def start(self) -> None:
        """The broker runs."""
        self._started = True
        if self._tokens is not None:
            self._tokens.start()

    def settings(self, mechanism: str = "") -> Settings:
        """The present configs of this listener, or of one of its mechanisms."""
        return self._security.config.security_of(self.name, mechanism)

    def allows_anonymous(self) -> bool:
        """Whether a peer without a login is served now."""
        if self._for_nodes and self.needs_login:
            return False  # a change of `ssl.client.auth` must not undo the check at the start
        return self._open or not (self._security.configured_users or self._security.users())

    def ignores_client_auth(self) -> bool:
        """KIP-684: `ssl.client.auth` without the prefix applies only to listeners without SASL."""
        own = self._security.config.text(f"listener.name.{self.name.lower()}.ssl.client.auth")
        return self.protocol is SecurityProtocol.SASL_SSL and not own and self.settings()["ssl.client.auth"] != "none"

    def current(self) -> Loaded:
        """Return the state for a new connection."""
        if self.protocol is not SecurityProtocol.PLAINTEXT:
            before, self._version = self._version, self._present_version()
            if before != self._version:
                try:
                    self._loaded = self._load()
                    self._security.say("info", f"listener {self.name}: has read its configs and certificates again")
                except SettingsError as error:
                    self._security.say("warning", f"listener {self.name}: {error}; it keeps its old configuration")
        return self._loaded

    def _present_version(self) -> list[object]:
        settings = self.settings()
        return [
            settings,
            *map(self.settings, MECHANISMS),
            *(_stamp(settings[name]) for name in _FILES if name in settings),
        ]

    def _load(self) -> Loaded:
        settings = dict(self.settings())
        _refuse_classes(settings)
        context = rules = client = None
        mechanisms = {}
        if self.ignores_client_auth():
            settings["ssl.client.auth"] = "none"
        if self.protocol.tls:
            context = tls.server_context(settings)
            rules = MappingRules(settings.get("ssl.principal.mapping.rules", ""))
        if self._for_nodes:
            client = self._client()
            if client.mechanism is not None:
                mechanisms[client.mechanism] = self._mechanism_of_nodes(client.mechanism, client)
        elif self.protocol.sasl:
            names = settings.get("sasl.enabled.mechanisms", "").upper().replace(" ", "").split(",")
            mechanisms = {name: self._mechanism(name) for name in names}
        return Loaded(context, rules, mechanisms, client)

    def _mechanism(self, name: str) -> Mechanism:
        if name not in MECHANISMS:
            raise SettingsError(
                f"sasl.enabled.mechanisms has {name or 'no mechanism'}: choose from {', '.join(MECHANISMS)}"
            )
        settings, security = self.settings(name), self._security
        _refuse_classes(settings)
        lifetime_ms = max(0, int(settings.get("connections.max.reauth.ms", 0)))
        users: Users = lambda: security.users()  # noqa: E731, PLW0108  # `attach` replaces the function
        if name == OAUTHBEARER:
            self._tokens = self._tokens or self._read_key_set()
            return Mechanism(partial(with_token, self._tokens.check), lifetime_ms)
        if name == PLAIN:
            passwords = _passwords(settings)
            security.configured_users |= bool(passwords)
            return Mechanism(partial(with_plain, passwords, users), lifetime_ms, slow=not passwords)
        return Mechanism(partial(with_scram, scram.BY_NAME[name], users), lifetime_ms)

    def _read_key_set(self) -> Tokens:
        if self._started:  # a running broker must not wait for the network
            raise SettingsError("OAUTHBEARER can be enabled only in the configs of the start")
        try:
            import cryptography  # noqa: F401, PLC0415  # optional; without it, PyJWT supports no public keys

            from tautolog.net.security.tokens import Tokens  # noqa: PLC0415  # optional
        except ImportError:
            raise SettingsError("OAUTHBEARER needs PyJWT: run pip install 'tautolog[oauth]'") from None
        return Tokens(self.settings(OAUTHBEARER), self._security.say)

    def _client(self) -> ClientSecurity:
        name = self.settings().get("sasl.mechanism.controller.protocol", "").upper()
        if self.protocol.sasl and name not in {PLAIN, *scram.BY_NAME}:
            raise SettingsError(f"sasl.mechanism.controller.protocol is {name}: choose {', '.join(MECHANISMS[:3])}")
        return ClientSecurity({**self.settings(name), "security.protocol": self.protocol.name, "sasl.mechanism": name})

    def _mechanism_of_nodes(self, name: str, own: ClientSecurity) -> Mechanism:
        """Nodes log in before they have the metadata log, so their users come from the configs. Their logins do not expire."""
        passwords = {own.user: own.password} | _passwords(self.settings(name))
        if name == PLAIN:
            return Mechanism(partial(with_plain, passwords, dict), 0)
        chosen = scram.BY_NAME[name]
        users = {
            user: {chosen.number: chosen.from_password(user, password, secrets.token_bytes(16))}
            for user, password in passwords.items()
        }
        return Mechanism(partial(with_scram, chosen, lambda: users), 0)


def protocol_of(config: BrokerConfig, listener: str, *, for_nodes: bool = False) -> SecurityProtocol:
    """Return the protocol of a listener. A listener with the name of a protocol needs no entry in the map."""
    for entry in config.get_str("listener.security.protocol.map").split(","):
        name, _, protocol = entry.partition(":")
        if name.strip().upper() == listener:
            return SecurityProtocol.read("listener.security.protocol.map", protocol)
    if listener in SecurityProtocol.__members__:
        return SecurityProtocol[listener]
    if for_nodes:
        return SecurityProtocol.PLAINTEXT
    raise SettingsError(
        f"listener {listener} has no protocol: add {listener}:PROTOCOL to listener.security.protocol.map"
    )


def _passwords(settings: Settings) -> dict[str, str]:
    options = jaas_options(settings).items()
    return {name.removeprefix("user_"): password for name, password in options if name.startswith("user_")}


def _refuse_classes(settings: Settings) -> None:
    """A Java class of the operator may refuse clients that Tautolog would accept. So it is not ignored."""
    for name in _CLASSES:
        if name in settings and not settings[name].startswith("org.apache.kafka.common.security."):
            raise SettingsError(f"{name}={settings[name]}: Tautolog cannot run Java classes; remove this config")


def _stamp(path: str) -> tuple[int, int, int] | None:
    try:
        status = os.stat(path)  # noqa: PTH116  # faster, and each connection calls it
    except (OSError, ValueError):
        return None
    return status.st_ino, status.st_size, status.st_ctime_ns
