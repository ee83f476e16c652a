"""The security of the listeners of one node, from its configs.

Wrong configs raise `SettingsError` at the start. Later, each new connection and each `look` checks whether a config or
a PEM file has changed. So certificates are renewed without a restart. What cannot be used keeps its old state, and the
log has one warning for it. The listener for nodes also keeps a certificate that passes its `self_test`, if the new one
fails. It always takes a new truststore, because an operator must be able to withdraw the trust in a CA.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import ssl
from collections.abc import Collection, Iterator, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from tautolog.common.extras import how_to_install
from tautolog.core.configs import support
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import AUTHORIZER, Source, base_name
from tautolog.core.metadata.publisher import Changes
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.core.runtime.problems import NOT_LOADED, SEVERITIES, OwnProblem
from tautolog.net.security import findings, lifetimes, renewal, tls
from tautolog.net.security.client import MECHANISMS, ClientSecurity
from tautolog.net.security.mechanisms import Mechanism, Users, plain_mechanism, scram_mechanism, with_token
from tautolog.net.security.names import MappingRules
from tautolog.net.security.renewal import Views
from tautolog.net.security.self_test import NodeRefusal, RefusedCertificateError, SelfTest
from tautolog.net.security.settings import OAUTHBEARER, PLAIN, SecurityProtocol, Settings, SettingsError, jaas_options
from tautolog.net.server.node import Say
from tautolog.protocol import scram

if TYPE_CHECKING:
    from tautolog.net.security.tokens import Tokens

DELETED: Final = "the user is deleted"
_FILES: Final = ("ssl.keystore.location", "ssl.key.location", "ssl.truststore.location")
_OF_AUTHORIZER: Final = ("super.users", "allow.everyone.if.no.acl.found")
_OF_SASL: Final = ("sasl.", "connections.max.reauth.ms")


class Security:
    """The policies of all listeners by name. `nodes` is the name of the listener for other nodes.

    They are checked before the broker exists. `attach` then connects them to its configs and its users. `replicates` says that the
    configs name other nodes.
    """

    def __init__(
        self, config: BrokerConfig, clients: Sequence[str], nodes: str | None, say: Say, *, replicates: bool = False
    ) -> None:
        self.config = config
        self.say = say
        self._nodes = nodes
        self.users: Users = dict
        self.revocation_count = 0
        self._last_deletions: dict[str, int] = {}  # the value of `revocation_count` after each user's last deletion
        self._last_disconnects: dict[str, int] = {}
        self.replicates = replicates
        self.self_test: SelfTest | None = None
        """The test for the listener for nodes. It needs the address and the ACLs of a running node."""
        self._logged: list[OwnProblem] = []
        for name, text in dict(config.all_layers())[Source.STATIC_BROKER].items():
            if base_name(name).startswith(support.SECURITY) and (problem := support.problem(name, text, running=False)):
                raise SettingsError(problem)
        self._said: set[tuple[str, str]] = set()
        self.policies = {name: Policy(self, name, for_nodes=name == nodes) for name in filter(None, (*clients, nodes))}
        if bool(config.get_str("first.user.name")) != bool(config.get_str("first.user.password")):
            raise SettingsError("first.user.name and first.user.password must be set together")
        logins = any(self.policies[name].needs_login for name in clients)
        if logins and nodes and not self.policies[nodes].needs_login and not config.allows_anonymous(nodes):
            # Users also close the listeners for clients that have no login, so the advice names them, too.
            without = [name for name in (nodes, *clients) if not self.policies[name].needs_login]
            raise SettingsError(
                f"clients must authenticate, but anybody could impersonate a node on the listener {nodes}: "
                f"give it SASL or ssl.client.auth=required, or set allow.anonymous.listeners={','.join(without)}"
            )
        for name, reason in self._unencrypted_replication() if replicates else ():
            raise SettingsError(f"{name}={config.get_str(name)} is refused: {reason}; give that listener TLS")
        _refuse_mistyped_map(config, clients, nodes)

    @property
    def configured_users(self) -> bool:
        """Whether `sasl.jaas.config` of a listener for clients has had users."""
        return any(policy.has_users for policy in self.policies.values())

    def scram_mechanisms(self) -> set[int]:
        """The numbers of the SCRAM mechanisms that any listener for clients offers. Threads may call this."""
        names = {name for key, policy in self.policies.items() if key != self._nodes for name in policy.mechanisms}
        return {mechanism.number for name, mechanism in scram.BY_NAME.items() if name in names}

    def attach(self, config: BrokerConfig, users: Users) -> None:
        """Follow the configs and the users of the running broker."""
        self.config, self.users = config, users
        config.try_security = self._try
        for policy in self.policies.values():
            policy.start()
        for name, policy in self.policies.items():
            if not policy.needs_login and not policy.allows_anonymous():
                text = f"the listener {name} closes every connection, because it has no authentication and the cluster has users"
                self.say("warning", f"{text}; to allow anonymous clients, add it to allow.anonymous.listeners")
        self.refresh()

    def note_revocations(self, changes: Changes) -> None:
        """Subscribe this to the metadata. A user may be added again before its connections are checked."""
        for user in changes.disconnected_users:
            self.revocation_count += 1
            self._last_disconnects[user] = self.revocation_count
        for user in changes.deleted_users:
            self.revocation_count += 1
            self._last_deletions[user] = self.revocation_count
        if changes.deleted_users:
            # The controller refuses this deletion, unless it has other configs or an older release.
            for name, policy in self.policies.items():
                if not policy.needs_login and not policy.is_always_open and policy.allows_anonymous():
                    self.say("warning", f"the last user is deleted, so the listener {name} accepts anonymous clients")

    def revocation(self, user: str, since: int) -> str | None:
        """Return why the login of a stored user must end now. `since` is the `revocation_count` at its start."""
        if user not in self.users() or self._last_deletions.get(user, 0) > since:
            return DELETED
        if self._last_disconnects.get(user, 0) > since:
            return "the password was replaced with --disconnect"
        return None

    def refresh(self) -> None:
        """Use the present configs, and warn of those that are new and have no effect."""
        for policy in self.policies.values():
            policy.current()
        found = dict.fromkeys(self._without_effect())
        for name, reason in found:
            if (name, reason) not in self._said:
                self.say("warning", f"{name} has no effect: {reason}")
        self._said = set(found)

    def look(self) -> None:
        """Take changed files without a new connection, test the certificates again, and log their new problems."""
        for policy in self.policies.values():
            policy.look()
        problems = [problem for problem in self.problems() if problem.kind != NOT_LOADED]  # logged already
        for problem in problems:
            if problem not in self._logged:
                self.say(SEVERITIES[problem.kind], f"this node {problem.text}; {problem.advice}")
        self._logged = problems

    def problems(self) -> Iterator[OwnProblem]:
        """The certificates that need an operator."""
        states = {name: policy.certificates() for name, policy in self.policies.items() if policy.protocol.tls}
        return findings.problems(states, datetime.now(UTC))

    def certificate_ends(self) -> dict[str, datetime]:
        """The time at which the certificate of each listener with TLS expires, or a CA. Threads may call this."""
        chains = {name: policy.chain for name, policy in self.policies.items()}
        return {name: min(lifetime.end for lifetime in chain) for name, chain in chains.items() if chain}

    def _try(self, config: BrokerConfig, written: Collection[str]) -> str | None:
        problems = (policy.problem_with(config, written) for policy in self.policies.values())
        return next(filter(None, problems), None)

    def _without_effect(self) -> Iterator[tuple[str, str]]:
        """The configs that ask for a protection which this node does not have, each with the reason."""
        config = self.config
        prefixes = {f"listener.name.{name.lower()}.": policy for name, policy in self.policies.items()}
        for name in (name for source, layer in config.all_layers() if source is not Source.DEFAULT for name in layer):
            base = base_name(name)
            meant = [policy for prefix, policy in prefixes.items() if base == name or name.startswith(prefix)]
            if not meant:
                yield name, f"the listeners have the prefixes {' '.join(prefixes)}"
            elif name in _OF_AUTHORIZER and not config.get_str(AUTHORIZER):
                reason = f"without {AUTHORIZER}, every client is authorized to do everything"
                yield name, reason if config.is_set(AUTHORIZER) else f"{reason}, unless the cluster has ACLs"
            elif base.startswith("ssl.") and not any(policy.protocol.tls for policy in meant):
                yield name, _lacks("TLS", meant)
            elif base.startswith(_OF_SASL) and not any(policy.protocol.sasl for policy in meant):
                yield name, _lacks("SASL", meant)
        for prefix, policy in prefixes.items():
            if policy.ignores_client_auth(config):
                yield "ssl.client.auth", f"the listener {policy.name} has SASL, so it needs {prefix}ssl.client.auth"
        yield from self._unencrypted_replication()

    def _unencrypted_replication(self) -> Iterator[tuple[str, str]]:
        """The configs that ask for TLS between the brokers in vain, each with the reason."""
        if self._nodes and not self.policies[self._nodes].protocol.tls:
            reason = f"{support.RULES['replication-tls'].reason}, {self._nodes}, which has no TLS"
            named = self.policies.get(self.config.get_str("inter.broker.listener.name").upper())
            if named and named.protocol.tls:
                yield "inter.broker.listener.name", reason
            if self.config.get_str("security.inter.broker.protocol").endswith("SSL"):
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
        self.is_always_open = for_nodes or security.config.allows_anonymous(name)
        self._tokens: Tokens | None = None
        self._salt_of_nodes = secrets.token_bytes(16)  # a new salt at each reload would look like a new password
        self._started = False
        self._loaded = Loaded(None, None, {}, None)
        self._errors: dict[str, SettingsError] = {}
        self.chain: list[lifetimes.Lifetime] = []
        """The certificate that is in use, and then its CAs."""
        self._has_passed = False
        self._refusal = ""
        self.has_users = False
        self._listed_users: Collection[str] = ()
        if self.protocol is not SecurityProtocol.PLAINTEXT:
            self._version = self._present_version()
            used = self._views(security.config)
            try:
                loaded = self._load(used)
            except SettingsError as error:
                raise SettingsError(f"listener {name}: {error}") from None
            for part in (renewal.KEYSTORE, renewal.TRUSTSTORE):
                with contextlib.suppress(SettingsError):  # a truststore that nothing needs does not stop the start
                    used = renewal.with_contents(used, part)
            self._use(used, loaded)
        context = self._loaded.tls
        self.needs_login = self.protocol.sasl or (context is not None and context.verify_mode is ssl.CERT_REQUIRED)

    def start(self) -> None:
        """The broker runs."""
        self._started = True
        if self._tokens is not None:
            self._tokens.start()

    @property
    def mechanisms(self) -> Collection[str]:
        """The names of the SASL mechanisms that this listener offers."""
        return self._loaded.mechanisms.keys()

    def settings(self, mechanism: str = "") -> Settings:
        """The present configs of this listener, or of one of its mechanisms."""
        return self._security.config.security_of(self.name, mechanism)

    def allows_anonymous(self) -> bool:
        """Whether a peer without a login is served now."""
        if self._for_nodes and self.needs_login:
            return False  # a change of `ssl.client.auth` must not undo the check at the start
        return self.is_always_open or not (self._security.configured_users or self._security.users())

    @property
    def revocation_count(self) -> int:
        """The value for `since` in `revocation`."""
        return self._security.revocation_count

    def revocation(self, user: str, mechanism: str, since: int) -> str | None:
        """Return why a SASL login must end now: its user was deleted or disconnected since it began.

        A node or the owner of a token may have the name of a stored user, but does not depend on that user.
        """
        if self._for_nodes or mechanism == OAUTHBEARER:
            return None
        if mechanism == PLAIN and self._listed_users:
            return None if user in self._listed_users else DELETED
        return self._security.revocation(user, since)

    def password_id(self, user: str, mechanism: str) -> bytes | None:
        """Return the `Success.password_id` that a new login would have, or None if it would fail."""
        offered = self._loaded.mechanisms.get(mechanism)
        return None if offered is None else offered.password_id(user)

    def ignores_client_auth(self, config: BrokerConfig) -> bool:
        """KIP-684: `ssl.client.auth` without the prefix applies only to listeners without SASL."""
        own = config.text(f"listener.name.{self.name.lower()}.ssl.client.auth")
        wanted = config.security_of(self.name)["ssl.client.auth"]
        return self.protocol is SecurityProtocol.SASL_SSL and not own and wanted != "none"

    def current(self) -> Loaded:
        """Return the state for a new connection."""
        if self._has_changed():
            self._renew()
            self._security.look()  # other listeners may use the same files, and health must not see half a renewal
        return self._loaded

    def look(self) -> None:
        """Take what has changed. Try again what has failed, because a certificate may have become valid since."""
        if self._has_changed() or renewal.KEYSTORE in self._errors:
            self._renew()
        if self._is_tested:
            refusal = self._test(self._loaded)
            self._has_passed |= refusal is None
            self._refusal = ""
            if refusal is not None and (self._has_passed or (refusal.is_certain and self._security.replicates)):
                self._refusal = refusal.reason

    def certificates(self) -> findings.CertificateState:
        """The state of the certificates, without a look at the files."""
        parts = [renewal.KEYSTORE]
        context = self._loaded.tls
        if self._for_nodes or (context is not None and context.verify_mode is not ssl.CERT_NONE):
            parts.append(renewal.TRUSTSTORE)
        errors = [self._errors[part] for part in parts if part in self._errors]
        return findings.CertificateState(self.chain, errors, self._refusal)

    def _has_changed(self) -> bool:
        """Whether a config or a file has changed since the last call."""
        if self.protocol is SecurityProtocol.PLAINTEXT:
            return False
        before, self._version = self._version, self._present_version()
        return before != self._version

    def problem_with(self, config: BrokerConfig, written: Collection[str]) -> str | None:
        """Return why this listener could not use `config`, in which a change has set the names `written`. This changes nothing.

        An error that the listener has already does not count, unless the change sets one of its configs.
        """
        if self.protocol is SecurityProtocol.PLAINTEXT:
            return None
        self.current()
        prefix = f"listener.name.{self.name.lower()}."
        own = (name for name in written if name.startswith(prefix) or name == base_name(name))
        parts = {renewal.part_of(base_name(name)) for name in own}
        _, _, errors = renewal.renewed(self._used, self._views(config), self._reload)
        new = (error for part, error in errors.items() if part in parts or part not in self._errors)
        return next((f"listener {self.name}: {error}" for error in new), None)

    def _renew(self) -> None:
        used, loaded, errors = renewal.renewed(self._used, self._views(self._security.config), self._reload)
        if loaded is not None:
            self._use(used, loaded)
            self._security.say("info", f"listener {self.name}: reloaded its configs and certificates")
        for part, error in errors.items():
            if str(self._errors.get(part)) != str(error):
                self._security.say(
                    "warning", f"listener {self.name}: {error}; it keeps its old configuration of {part}"
                )
        self._errors = errors

    def _use(self, used: Views, loaded: Loaded) -> None:
        self._used, self._loaded = used, loaded
        own = tls.certificates(used[""].get("ssl.keystore.key", ""))
        self.chain = lifetimes.of_chain(own, tls.certificates(used[""].get("ssl.truststore.certificates", "")))
        if not self._for_nodes and PLAIN in loaded.mechanisms:
            self._listed_users = _passwords(used[PLAIN]).keys()
            self.has_users |= bool(self._listed_users)

    def _views(self, config: BrokerConfig) -> Views:
        """The configs that this listener needs for its protocol."""
        views = {
            key: {
                name: text
                for name, text in config.security_of(self.name, key).items()
                if self.protocol.tls or not name.startswith("ssl.")
            }
            for key in ("", *MECHANISMS)
        }
        if self.ignores_client_auth(config):
            views[""]["ssl.client.auth"] = "none"
        return views

    def _present_version(self) -> list[object]:
        settings = self.settings()
        return [
            settings,
            *map(self.settings, MECHANISMS),
            *(_stamp(settings[name]) for name in _FILES if name in settings),
        ]

    @property
    def _is_tested(self) -> bool:
        return self._for_nodes and self.protocol.tls and self._security.self_test is not None

    def _test(self, loaded: Loaded) -> NodeRefusal | None:
        test = self._security.self_test
        client = loaded.client
        assert test is not None
        assert loaded.tls is not None
        assert client is not None
        assert client.tls is not None
        return test.refusal(loaded.tls, client.tls, None if self.protocol.sasl else loaded.rules)

    def _reload(self, views: Views) -> Loaded:
        """Load changed configs, unless their keystore fails the test that the old keystore passes with them."""
        loaded = self._load(views)
        if self._is_tested and (refusal := self._test(loaded)):
            with_old_keystore = renewal.replaced(views, self._used, renewal.KEYSTORE)
            if self._test(self._load(with_old_keystore)) is None:
                raise RefusedCertificateError(f"the other nodes would refuse the new certificate: {refusal.reason}")
        return loaded

    def _load(self, views: Views) -> Loaded:
        settings = views[""]
        context = rules = client = None
        mechanisms = {}
        if self.protocol.tls:
            context = tls.server_context(settings)
            rules = MappingRules(settings.get("ssl.principal.mapping.rules", ""))
        if self._for_nodes:
            client = self._client(views)
            if client.mechanism is not None:
                name = client.mechanism
                mechanisms[name] = _mechanism_of_nodes(name, client, views[name], self._salt_of_nodes)
        elif self.protocol.sasl:
            names = settings.get("sasl.enabled.mechanisms", "").upper().replace(" ", "").split(",")
            mechanisms = {name: self._mechanism(name, views) for name in names}
        return Loaded(context, rules, mechanisms, client)

    def _mechanism(self, name: str, views: Views) -> Mechanism:
        if name not in MECHANISMS:
            raise SettingsError(
                f"sasl.enabled.mechanisms has {name or 'no mechanism'}: choose from {', '.join(MECHANISMS)}"
            )
        settings, security = views[name], self._security
        lifetime_ms = max(0, int(settings.get("connections.max.reauth.ms", 0)))
        users: Users = lambda: security.users()  # noqa: E731, PLW0108  # `attach` replaces the function
        if name == OAUTHBEARER:
            self._tokens = self._tokens or self._read_key_set()
            return Mechanism(partial(with_token, self._tokens.check), lifetime_ms)
        if name == PLAIN:
            return plain_mechanism(_passwords(settings), users, lifetime_ms, security.scram_mechanisms)
        return scram_mechanism(scram.BY_NAME[name], users, lifetime_ms)

    def _read_key_set(self) -> Tokens:
        if self._started:  # a running broker must not wait for the network
            raise SettingsError("OAUTHBEARER can be enabled only at startup, not dynamically")
        try:
            import cryptography  # noqa: F401, PLC0415  # optional; without it, PyJWT supports no public keys

            from tautolog.net.security.tokens import Tokens  # noqa: PLC0415  # optional
        except ImportError:
            raise SettingsError(f"OAUTHBEARER needs PyJWT: {how_to_install('oauth')}") from None
        return Tokens(self.settings(OAUTHBEARER), self._security.say)

    def _client(self, views: Views) -> ClientSecurity:
        name = views[""].get("sasl.mechanism.controller.protocol", "").upper()
        if self.protocol.sasl and name not in {PLAIN, *scram.BY_NAME}:
            raise SettingsError(f"sasl.mechanism.controller.protocol is {name}: choose {', '.join(MECHANISMS[:3])}")
        settings = views.get(name, views[""])
        return ClientSecurity({**settings, "security.protocol": self.protocol.name, "sasl.mechanism": name})


def _mechanism_of_nodes(name: str, own: ClientSecurity, settings: Settings, salt: bytes) -> Mechanism:
    """Nodes log in before they have the metadata log, so their users come from the configs. Their logins do not expire."""
    passwords = {own.user: own.password} | _passwords(settings)
    if name == PLAIN:
        return plain_mechanism(passwords, dict, 0)
    chosen = scram.BY_NAME[name]
    users = {
        user: {chosen.number: chosen.from_password(user, password, salt + user.encode())}
        for user, password in passwords.items()
    }
    return scram_mechanism(chosen, lambda: users, 0)


def protocol_of(config: BrokerConfig, listener: str, *, for_nodes: bool = False) -> SecurityProtocol:
    """Return the protocol of a listener. A listener with the name of a protocol needs no entry in the map."""
    protocols = _protocol_map(config)
    if listener in protocols:
        return SecurityProtocol.read("listener.security.protocol.map", protocols[listener])
    if listener in SecurityProtocol.__members__:
        return SecurityProtocol[listener]
    if for_nodes:
        return SecurityProtocol.PLAINTEXT
    raise SettingsError(
        f"listener {listener} has no protocol: add {listener}:PROTOCOL to listener.security.protocol.map"
    )


def _protocol_map(config: BrokerConfig) -> dict[str, str]:
    entries = (entry.partition(":") for entry in config.get_str("listener.security.protocol.map").split(","))
    return {name.strip().upper(): protocol.strip() for name, _, protocol in reversed(list(entries)) if name.strip()}


def _refuse_mistyped_map(config: BrokerConfig, clients: Sequence[str], nodes: str | None) -> None:
    """With `PLAINTXT:SASL_SSL`, the listener PLAINTEXT would be open to everybody, because its name is a protocol."""
    protocols = _protocol_map(config)
    if "PLAINTEXT" in clients and "PLAINTEXT" not in protocols:
        for name in sorted(protocols.keys() - {*clients, nodes, CONTROLLERS, *SecurityProtocol.__members__}):
            if protocols[name].upper() != "PLAINTEXT":
                raise SettingsError(
                    f"listener.security.protocol.map protects {name}, which is not a listener, "
                    "and lacks the listener PLAINTEXT: correct the name, or add PLAINTEXT:PLAINTEXT"
                )


def _lacks(what: str, policies: Sequence[Policy]) -> str:
    return f"there is no {what} on the listener {' or '.join(policy.name for policy in policies)}"


def _passwords(settings: Settings) -> dict[str, str]:
    options = jaas_options(settings).items()
    return {name.removeprefix("user_"): password for name, password in options if name.startswith("user_")}


def _stamp(path: str) -> tuple[int, int, int] | None:
    try:
        status = os.stat(path)  # noqa: PTH116  # faster, and each connection calls it
    except (OSError, ValueError):
        return None
    return status.st_ino, status.st_size, status.st_ctime_ns
