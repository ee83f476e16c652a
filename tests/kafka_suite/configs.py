"""The configs of a node of Tautolog, from those that a test gives to Apache Kafka.

Each change here is one that an operator who moves to Tautolog would make too, or one that lets the harness send its own
requests. A config that Tautolog refuses is passed on, so that its test fails.
"""

from dataclasses import dataclass, replace
from itertools import cycle
from pathlib import Path

from tautolog.core.configs import definitions

PASSWORD = "secret"
"""The password of each listener's `user`."""
_PORTS = cycle(range(20_000, 30_000))
"""They are free in the namespace: `java/Node.java` takes lower ones, and the kernel higher ones."""
_REPLACED = (
    *("log.dir", "metadata.log.dir", "broker.id", "controller.quorum.voters"),
    *("security.inter.broker.protocol", "inter.broker.listener.name", "sasl.mechanism.controller.protocol"),
    "delegation.token.secret.key",  # some classes set it for all their tests, and few of these use a token
)
_KAFKAS_DEFAULTS = {"fsync": "interval", "min.insync.replicas.auto": "false"}
"""Kafka's tests expect that a plain write waits for no sync, and that one replica in sync is enough."""
_STANDARD_AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
_SERVERS = "RULE:^O=A server,CN=.*$/server/,RULE:^O=A .*,CN=super-user$/server/"
_CLASSES = {
    "kafka.api.SslAdminIntegrationTest$TestableStandardAuthorizer": _STANDARD_AUTHORIZER,
    "kafka.server.AlterCredentialsTest$TestStandardAuthorizer": _STANDARD_AUTHORIZER,
    "kafka.api.SslEndToEndAuthorizationTest$TestPrincipalBuilder": {
        "ssl.principal.mapping.rules": f"{_SERVERS},DEFAULT"
    },
    "kafka.api.SslAdminIntegrationTest$TestPrincipalBuilder": {
        "ssl.principal.mapping.rules": f"{_SERVERS},RULE:^O=A .*,CN=client$/client/,DEFAULT"
    },
}
"""The configs that stand in for some Java classes. A test that needs more of its class is listed."""


@dataclass(frozen=True)
class Listener:
    """`user` is the name that the test's principal builder gives to each client of this listener, or empty."""

    name: str
    protocol: str
    port: int
    user: str = ""


class NodeConfigs:
    """`values` has the configs. The harness sends its requests to `harness_port`.

    Tautolog cannot run a principal builder. So `proxies` maps the port of each listener with a `user` to the listener
    at which a proxy must authenticate as that user.
    """

    def __init__(self, request, folder):
        given = request["configs"]
        known = definitions.broker()  # Kafka ignores other names, and Tautolog would not start
        self.values = {name: text for name, text in given.items() if definitions.base_name(name) in known}
        self.values = _KAFKAS_DEFAULTS | self.values
        for name in _REPLACED:
            self.values.pop(name, None)
        for name, text in list(self.values.items()):
            if text in _CLASSES:
                del self.values[name]
                self.values |= _CLASSES[text]
        self.values["cluster.id"] = request["cluster_id"]
        self.values["node.id"] = given.get("node.id") or given["broker.id"]
        self.proxies = {}
        self._is_broker = "broker" in given["process.roles"]
        if "controller" in given["process.roles"]:  # on a broker, it would override the value of the controller
            self.values.setdefault("default.replication.factor", "1")
        self._controller_names = given["controller.listener.names"].upper().split(",")
        self._set_directories(given, folder)
        listeners = [Listener(**listener) for listener in request["listeners"]]
        self._set_listeners(listeners)
        self._set_voters(request["voters"], listeners)
        if "Default" not in given.get("group.share.persister.class.name", "Default"):  # Tautolog stores it anyway
            self.values["share.coordinator.state.topic.replication.factor"] = "1"
            self.values["share.coordinator.state.topic.min.isr"] = "1"

    def _set_directories(self, given, folder):
        directories = given.get("log.dirs") or given.get("log.dir") if self._is_broker else given["metadata.log.dir"]
        self.data = Path(directories.split(",")[0]).resolve()
        if not self.data.is_relative_to(folder):
            raise ValueError(f"the data directory {self.data} is outside the folder of this JVM")
        self.values["log.dirs"] = str(self.data)
        if given.get("remote.log.storage.system.enable") == "true":
            store = folder / "tmp" / f"store-{self.values['cluster.id']}"
            store.mkdir(exist_ok=True)
            self.values["remote.storage.url"] = str(store)

    def _set_listeners(self, listeners):
        """The listener of the controllers has no authentication, because it carries all traffic between nodes."""
        controller = self._controller_names[0]
        clients = [listener for listener in listeners if listener.name not in self._controller_names]
        has_users = any(listener.user or listener.protocol != "PLAINTEXT" for listener in listeners)
        if all(listener.user for listener in clients):
            for name in [name for name in self.values if name.endswith("principal.builder.class")]:
                del self.values[name]
        if self.values.get("authorizer.class.name") and (has_users or not self._is_broker):
            super_users = [self.values.get("super.users"), "User:ANONYMOUS"]
            self.values["super.users"] = ";".join(filter(None, super_users))
        if self._is_broker and has_users:
            clients.append(Listener("HARNESS", "PLAINTEXT", next(_PORTS)))
        own = [
            replace(listener, protocol="PLAINTEXT", user="") for listener in listeners if listener.name == controller
        ]
        self.harness_port = (clients or own)[-1].port

        bound = [self._behind_proxy(listener) if listener.user else listener for listener in clients + own]
        protocols = {listener.name: listener.protocol for listener in bound} | {controller: "PLAINTEXT"}
        given = dict(
            item.strip().split("://") for item in self.values.get("advertised.listeners", "").split(",") if item
        )
        advertised = {listener.name: f"localhost:{listener.port}" for listener in clients + own}
        advertised |= {name: address for name, address in given.items() if not address.endswith(":0")}
        anonymous = [name for name, protocol in protocols.items() if "SASL" not in protocol]
        if not self._is_broker:  # it refuses the first user unless it knows that some listener stays open
            anonymous += ["PLAINTEXT", "EXTERNAL"]
        self.values |= {
            "controller.listener.names": controller,
            "listeners": ",".join(f"{listener.name}://127.0.0.1:{listener.port}" for listener in bound),
            "advertised.listeners": ",".join(f"{name}://{address}" for name, address in advertised.items()),
            "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, protocol in protocols.items()),
            "allow.anonymous.listeners": ",".join(anonymous),
        }

    def _behind_proxy(self, listener):
        inner = self.proxies[listener.port] = replace(listener, protocol="SASL_PLAINTEXT", port=next(_PORTS))
        prefix = f"listener.name.{listener.name.lower()}"
        self.values[f"{prefix}.sasl.enabled.mechanisms"] = "PLAIN"
        self.values[f"{prefix}.plain.sasl.jaas.config"] = f'PlainLoginModule required user_{inner.user}="{PASSWORD}";'
        return inner

    def _set_voters(self, voters, listeners):
        """Where the test names no voters, the first of the bootstrap servers begins as the only one."""
        if not voters:
            (port,) = [listener.port for listener in listeners if listener.name == self._controller_names[0]] or [None]
            first = self.values.get("controller.quorum.bootstrap.servers", "").split(",")[0]
            if first and first != f"localhost:{port}":
                return
            voters = {self.values["node.id"]: port}
        self.values.pop("controller.quorum.bootstrap.servers", None)
        self.values["controller.quorum.voters"] = ",".join(f"{node}@localhost:{port}" for node, port in voters.items())
