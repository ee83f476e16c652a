"""Where the brokers of a `Cluster` are, and what it needs to reach them."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import attrs

from tautolog.client import configs
from tautolog.client.errors import InvalidInput
from tautolog.common.passwords import takes_passwords
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.runtime.protections import Protection
from tautolog.invariants.models import OF_BROKERS, chosen_models
from tautolog.net.addresses import read_address
from tautolog.net.refused import Refused
from tautolog.net.security.client import ClientSecurity
from tautolog.net.server.node import Fsync
from tautolog.testing.fixtures.brokers import as_text
from tautolog.testing.stateful.brokers.features import API_KEYS

DEFAULT_PREFIX = "tautolog-"
_PREFIX = re.compile(r"[A-Za-z0-9._-]{0,100}")
"""With the random text and a name of 100 characters, a topic's name stays below Kafka's limit of 249."""
MOST_BROKERS = 99
LARGEST_TIME_SCALE = 40
"""With a larger one, the timeout of a transaction would exceed Kafka's limit of 15 minutes."""


def _names(names: str | Sequence[str]) -> tuple[str, ...]:
    return (names,) if isinstance(names, str) else tuple(names)


@attrs.frozen
class SimulatedKafka:
    """Brokers in the simulator. Each `Cluster` gets new ones.

    Attributes:
        brokers: how many there are; 3 by default.
        without: protections that are switched off; `tautolog simulate --without list` prints their names.
        config: broker configs, by their names in Kafka.
        fsync: as for `tautolog serve`; `always` by default. With another value, the faults `power-off` and `fail-sync` can lose records.
        check_invariants: whether the checks of `tautolog simulate` look into the brokers. Then the call during which a broker
            takes a wrong step ends the run, and raises `AssertionError`. By default, it is on in a `KafkaMachine`,
            and off in a `Cluster` of your own.
        small_limits: whether the seed makes some internal limits tiny, so that a few records need a second buffer or slice.
        check_models: whether the steps of the brokers must be steps of the [proved models](traces.md#checked-runs),
            or the names of such models. `assert_holds` reports a step that one forbids. It has the same default
            as `check_invariants`, and does not depend on it.

    """

    brokers: int = 3
    without: Sequence[str] = attrs.field(default=(), converter=_names, kw_only=True)
    config: Mapping[str, object] = attrs.field(factory=dict, kw_only=True)
    fsync: str = attrs.field(default="always", kw_only=True)
    check_invariants: bool | None = attrs.field(default=None, kw_only=True)
    small_limits: bool = attrs.field(default=False, kw_only=True)
    check_models: bool | Sequence[str] | None = attrs.field(default=None, kw_only=True)

    def __attrs_post_init__(self) -> None:
        if type(self.brokers) is not int or not 1 <= self.brokers <= MOST_BROKERS:
            raise ValueError(f"brokers={self.brokers!r}: expected a number from 1 to {MOST_BROKERS}")
        for name in self.without:
            if name not in list(Protection):
                raise ValueError(f"there is no protection {name!r}; `tautolog simulate --without list` prints them")
        if self.fsync not in list(Fsync):
            raise ValueError(f"fsync={self.fsync!r}: choose one of {', '.join(Fsync)}")
        for name in ("check_invariants", "small_limits"):
            value = getattr(self, name)
            if value is not None and type(value) is not bool:
                raise ValueError(f"{name}={value!r}: expected True or False")
        try:
            chosen_models(False if self.check_models is None else self.check_models, OF_BROKERS)
        except ValueError as error:
            raise ValueError(f"check_models={self.check_models!r}: {error}") from None
        if complaint := BrokerConfig.check(as_text(self.config)):
            raise ValueError(complaint)


def with_checks(target: SimulatedKafka, *, by_default: bool) -> SimulatedKafka:
    """Switch each check on or off for which the target has no choice of its own."""
    check_invariants = by_default if target.check_invariants is None else target.check_invariants
    check_models = by_default if target.check_models is None else target.check_models
    return attrs.evolve(target, check_invariants=check_invariants, check_models=check_models)


@attrs.frozen
class ExternalKafka:
    """Any Kafka that runs already. All its brokers must run when a `Cluster` begins.

    The names of the topics, groups and transactional ids begin with `prefix` and a random text. The cluster deletes its topics
    and groups at its end, and touches no others. The faults `cut-off` and `lose-responses` need only the address.

    Attributes:
        bootstrap: the value of `bootstrap.servers`.
        stop: ends the broker with this node id in any way, and returns when it has ended. It adds the fault `stop`.
        start: starts that broker again. It may wait until the broker is ready, because each call has its own thread.
        pause, resume: freeze a broker, and let it go on. They add the fault `pause`.
        client_config: the client configs for TLS and SASL, as for `-X`; or the path of a file, as for `--command-config`,
            from which only those configs are taken.
        keep_topics: whether a run that fails leaves its topics and groups on the brokers, so that you can look at them.
        time_scale: makes all timeouts, waits and faults this many times as long, for brokers with a high latency.
        prefix: the beginning of all names, for a login whose ACLs have a prefix; `tautolog-` by default.
        max_versions: the highest version of some APIs, such as `{"JoinGroup": 5}`, for a broker that advertises more than it
            implements. None leaves an API out, so `{"EndTxn": None}` tests a broker without its transactions.

    """

    bootstrap: str
    stop: Callable[[int], object] | None = attrs.field(default=None, kw_only=True)
    start: Callable[[int], object] | None = attrs.field(default=None, kw_only=True)
    pause: Callable[[int], object] | None = attrs.field(default=None, kw_only=True)
    resume: Callable[[int], object] | None = attrs.field(default=None, kw_only=True)
    client_config: Mapping[str, object] | str | os.PathLike[str] | None = attrs.field(
        default=None, kw_only=True, repr=False, hash=False
    )
    keep_topics: bool = attrs.field(default=False, kw_only=True)
    time_scale: int = attrs.field(default=1, kw_only=True)
    max_versions: Mapping[str, int | None] = attrs.field(factory=dict, kw_only=True, hash=False)
    prefix: str = attrs.field(default=DEFAULT_PREFIX, kw_only=True)

    def __attrs_post_init__(self) -> None:
        addresses(self.bootstrap)
        if (self.stop is None) != (self.start is None):
            raise ValueError("give both stop and start, or neither: each stopped broker must start again")
        if (self.pause is None) != (self.resume is None):
            raise ValueError("give both pause and resume, or neither: each paused broker must go on")
        if type(self.time_scale) is not int or not 1 <= self.time_scale <= LARGEST_TIME_SCALE:
            raise ValueError(f"time_scale={self.time_scale!r}: expected a whole number from 1 to {LARGEST_TIME_SCALE}")
        for name, version in self.max_versions.items():
            if name not in API_KEYS:
                raise ValueError(
                    f"max_versions: there is no API {name!r}; write a name as Kafka does, such as JoinGroup"
                )
            if (version is not None or name == "ApiVersions") and (type(version) is not int or version < 0):
                raise ValueError(f"max_versions: {version!r} is not a version of {name}")
        if type(self.prefix) is not str or not _PREFIX.fullmatch(self.prefix):
            raise ValueError(f"prefix={self.prefix!r}: expected up to 100 letters, digits, '.', '_' and '-'")
        security_of(self.client_config)


# attrs has generated this method, so it cannot have a decorator.
ExternalKafka.__init__ = takes_passwords(ExternalKafka.__init__)  # type: ignore[method-assign]  # see above


@takes_passwords
def security_of(client_config: Mapping[str, object] | str | os.PathLike[str] | None) -> ClientSecurity | None:
    """The TLS context and the login in a `client_config`. Raises `ValueError`."""
    # These messages do not quote the value, because it may have a password.
    if isinstance(client_config, str) and "=" in client_config and not os.path.exists(client_config):  # noqa: PTH110  # no error for a long text
        raise ValueError("client_config: a text is the path of a file, and not its content")
    if not isinstance(client_config, Mapping | str | os.PathLike | None):
        raise ValueError("client_config: expected a dict, or the path of a file")  # noqa: TRY004  # as for all arguments
    try:
        if isinstance(client_config, str | os.PathLike):
            return configs.split(configs.read(Path(client_config)))[0]
        security, others = configs.split(as_text(client_config or {}))
    except InvalidInput as error:
        raise ValueError(f"client_config: {error.message.removeprefix('--command-config ')}") from None
    if others:
        raise ValueError(f"client_config takes only configs for TLS and SASL, and not {', '.join(others)}")
    return security


def addresses(bootstrap: str) -> list[tuple[str, int]]:
    """The hosts and ports in a value of `bootstrap.servers`. Raises `ValueError`."""
    if "@" in bootstrap:
        raise ValueError("bootstrap: an address is HOST:PORT, and the login belongs in client_config")
    try:
        return [read_address("bootstrap", address.strip()) for address in bootstrap.split(",")]
    except Refused as refusal:
        raise ValueError(str(refusal)) from None
