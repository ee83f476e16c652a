"""Runs the plan of a campaign again. Has the plans that show known bugs.

The `workload` of such a plan names the profile, the number of brokers, the clients and the duration, and for `swarm` the focus and the features.
With `blackouts`, the power cuts of a fixed workload may lose recent records (`blackouts.py`).
A plan of release 0.4 may also name a `drill`, which is a test now and does not run.
The `settings` are `fsync`, the random decisions that are `constant`, and the version of
Tautolog that made the plan. They can also have `configs`, which replace configs of the brokers, `models`: the steps of the brokers must be
steps of these models, and `members`: consumer options of members of a group.
The models in `check_models` check as much of the run as they can follow. A plan has their names, so that it gets no
model of a later release.
With `checks` set to `clients`, no check inside of the brokers ends the run.
With `linearizable`, the checkers also forbid `log-nonlinearizable`. Plans up to release 0.9 lack it,
and keep their verdicts.
Two settings do not change the run: `guarantee` is the one that the saved run has broken, and `checksums` show which entry was edited.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path
from types import NoneType
from typing import Any, Final

import attrs

from tautolog import __version__
from tautolog.campaign.digests import old_digest_of
from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import Result, make_run
from tautolog.campaign.runs.base import BaseRun
from tautolog.campaign.swarm.features import FLAGS, Feature, Focus, Mix, draw_mix
from tautolog.campaign.swarm.shipped import SUBJECTS
from tautolog.common.garbage import rare_collections
from tautolog.core.broker import Broker
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.runtime.protections import Protection
from tautolog.drawing.watching import Watch
from tautolog.invariants.choice import Checks
from tautolog.invariants.models import OF_CLIENTS, chosen_models
from tautolog.invariants.refinement.cluster import MODELS
from tautolog.net.server.node import Fsync
from tautolog.sim.choices import Choices, Constant, Seeded
from tautolog.sim.faults import FAULTS
from tautolog.sim.plan import Plan, PlanError, read
from tautolog.sim.shrinking import STREAMS
from tautolog.sim.tying import TimedEvent, record_events

KNOWN_BUGS: Final = Path(__file__).with_name("known_bugs")
"""The folder with the plans of known bugs. The name of each file is the protection that the plan switches off."""
SETTINGS: Final = (
    "fsync",
    "constant",
    "tautolog",
    "configs",
    "models",
    "check_models",
    "members",
    "checks",
    "linearizable",
    "guarantee",
    "checksums",
)
WORKLOAD: Final = (
    "profile",
    "brokers",
    "seconds",
    "clients",
    "focus",
    "features",
    *FLAGS,
    "shipped",
    "blackouts",
    "drill",
)
MOST_BROKERS: Final = 99
MEMBER_OPTIONS: Final = {"instance_id": (str, NoneType), "session_timeout_ms": (int,), "max_poll_interval_ms": (int,)}
"""The options of a group's member that a plan can set."""
_OF_BROKERS: Final = ("disk", "directory", "store", "cluster")
"""Like `wipe`, the faults of these layers mean nothing for a client."""


@rare_collections()  # until the run is garbage, so that the next collection frees it instead of keeping it
def run_plan(
    plan: Plan,
    watch: Watch | None = None,
    *,
    all_clients: bool = False,
    events: list[TimedEvent] | None = None,
    traced: bool = False,
) -> Result:
    """Run a plan. The result has the same digest as the plan, if the code is the same. Raises `PlanError`.

    `watch` observes the run, and does not change it. A client of the plan that the run does not have is left out, or with
    `all_clients` an error. `events` receives the events to which faults can be tied. With `traced`, the result has the
    traces of model events.
    """
    work, fsync, constant = plan.workload, plan.settings.get("fsync"), plan.settings.get("constant")
    if "test" in work:
        raise PlanError("belongs to a simulated test; run it with `pytest --sim-plan`")
    if work.get("profile") not in list(PROFILES):
        raise PlanError(f"has an unknown profile: {work.get('profile')}")
    unknown = plan.settings.keys() - SETTINGS
    if unknown:
        raise PlanError(f"has an unknown setting: {min(unknown)}")
    if fsync not in list(Fsync):
        raise PlanError(f"has a wrong setting 'fsync': {fsync}; choose from {', '.join(Fsync)}")
    if not isinstance(constant, list) or any(name not in STREAMS for name in constant):
        raise PlanError(
            f"has a wrong setting 'constant': {constant}; expected a list of names among {', '.join(STREAMS)}"
        )
    configs = plan.settings.get("configs", {})
    if not isinstance(configs, dict) or any(type(value) is not str for value in configs.values()):
        raise PlanError(f"has a wrong setting 'configs': {configs}")
    wrong = BrokerConfig.check(configs)
    if wrong is not None:
        raise PlanError(f"has a wrong setting 'configs': {wrong}")
    models = plan.settings.get("models", [])
    if not isinstance(models, list) or any(name not in MODELS for name in models):
        raise PlanError(f"has a wrong setting 'models': {models}; expected a list of names among {', '.join(MODELS)}")
    try:
        check_models = chosen_models(plan.settings.get("check_models", False))
    except ValueError as error:
        raise PlanError(f"has a wrong setting 'check_models': {plan.settings['check_models']}; {error}") from None
    if PROFILES[work["profile"]].swarm and (unfit := {*models, *check_models} & set(OF_CLIENTS)):
        raise PlanError(f"names the model {min(unfit)}, which can follow only the clients of a fixed workload")
    members = plan.settings.get("members", {})
    if not isinstance(members, dict) or not all(map(_is_member, members.values())):
        raise PlanError(f"has a wrong setting 'members': {members}")
    checks = plan.settings.get("checks")
    if checks is not None and checks != Checks.CLIENTS.value:
        raise PlanError(f"has a wrong setting 'checks': {checks}; expected 'clients'")
    if checks is not None and work.get("focus") in (Focus.HEALING, Focus.BLACKOUT):
        raise PlanError(f"has the setting 'checks', but the focus {work['focus']} needs the checks inside the brokers")
    linearizable = plan.settings.get("linearizable", False)
    if type(linearizable) is not bool:
        raise PlanError(f"has a wrong setting 'linearizable': {linearizable}; expected true or false")
    if not isinstance(plan.settings.get("checksums", {}), dict):
        raise PlanError(f"has a wrong setting 'checksums': {plan.settings['checksums']}")
    if not isinstance(plan.settings.get("guarantee", ""), str):
        raise PlanError(f"has a wrong setting 'guarantee': {plan.settings['guarantee']}")
    unknown = set(plan.without) - set(Protection)
    if unknown:
        raise PlanError(f"disables {min(unknown)}, but the broker has no such protection")
    unknown = work.keys() - WORKLOAD
    if unknown:
        raise PlanError(f"has a workload with an unknown entry: {min(unknown)}")
    for name in ("brokers", "seconds"):
        if type(work.get(name)) is not int or work[name] < 1:
            raise PlanError(f"has a workload with a wrong {name!r}: {work.get(name)}")
    if work["brokers"] > MOST_BROKERS:
        raise PlanError(f"has a workload with {work['brokers']} brokers, but the limit is {MOST_BROKERS}")
    if not isinstance(work.get("clients"), list) or any(type(name) is not str for name in work["clients"]):
        raise PlanError("has a workload without a list of 'clients'")
    if "drill" in work and (not isinstance(work["drill"], str) or not PROFILES[work["profile"]].swarm):
        raise PlanError(f"has a workload with a wrong 'drill': {work['drill']}")
    blackouts = work.get("blackouts")
    if blackouts is not None and (type(blackouts) is not bool or PROFILES[work["profile"]].swarm or checks):
        raise PlanError(
            f"has a workload with a wrong 'blackouts': {blackouts}; a fixed workload with all checks can have true"
        )
    for fault in plan.faults:
        needs_broker = fault.kind == "wipe" or FAULTS[fault.kind].layer in _OF_BROKERS
        if needs_broker and fault.target[0] in work["clients"]:
            raise PlanError(f"has the fault {fault.kind} on the client {fault.target[0]}, but it needs a broker")
    profile = attrs.evolve(PROFILES[work["profile"]], brokers=work["brokers"], seconds=work["seconds"])
    choices = Constant(Seeded(plan.seed), constant)
    run = make_run(
        choices,
        profile,
        Fsync(fsync),
        seed=plan.seed,
        without=plan.without,
        plan=plan.faults,
        clients=work["clients"],
        configs=configs,
        models=models,
        check_models=check_models,
        traced=traced,
        members=members,
        mix=_mix(plan, choices),
        checks=None if checks is None else Checks.CLIENTS,
        blackouts=blackouts,
        linearizable=linearizable,
        make_broker=Broker if watch is None else watch.make_broker,
    )
    if watch is not None:
        watch.attach(run.world, run.recorder.clients)
    if events is not None:
        run.before_faults = partial(record_events, events)
    result = run.execute()
    result = attrs.evolve(result, absent=_absent(plan, result, run))
    if all_clients and (clients := result.absent.get("clients")):
        raise PlanError(f"has the client {min(clients)}, which is not in the run; correct or remove this name")
    if plan.digest and plan.digest == old_digest_of(result.history, run.disk_digests()):
        result = attrs.evolve(result, digest=plan.digest)
    settings = {**plan.settings, "tautolog": __version__}
    ran = attrs.evolve(plan, faults=result.plan.faults, settings=settings, digest=result.digest)
    if profile.swarm:  # a feature can depend on others, on the brokers and on `fsync`, and a client on a feature
        ran = attrs.evolve(ran, workload=result.plan.workload)
    return attrs.evolve(result, plan=ran.with_guarantee(result.plan.settings.get("guarantee")).with_checksums())


def _absent(plan: Plan, result: Result, run: BaseRun) -> dict[str, list[str]]:
    """The names in each entry of the plan that the run does not have. Stored plans have some, so they are no error."""
    named = {**plan.workload, "members": plan.settings.get("members", {})}
    present = {**result.plan.workload, "members": run.participants.configured_members}
    absent = {
        entry: [name for name in named.get(entry) or () if name not in present[entry]]
        for entry in ("features", "clients", "members")
    }
    return {entry: names for entry, names in absent.items() if names}


def _mix(plan: Plan, choices: Choices) -> Mix | None:
    work = plan.workload
    features = work.get("features")
    flags = {name: work.get(name, False) for name in FLAGS}
    for name, flag in flags.items():
        if type(flag) is not bool or (flag and not PROFILES[work["profile"]].swarm):
            raise PlanError(f"has a workload with a wrong {name!r}: {flag}; the profile swarm can have true")
    if flags["mixed_fsync"] and plan.settings["fsync"] != Fsync.INTERVAL:
        raise PlanError("has a workload with a wrong 'mixed_fsync': true; it needs the setting 'fsync': interval")
    shipped, subjects = work.get("shipped", []), list(SUBJECTS) if PROFILES[work["profile"]].swarm else []
    if not isinstance(shipped, list) or any(name not in subjects for name in shipped):
        raise PlanError(
            f"has a workload with a wrong 'shipped': {shipped}; the profile swarm has {', '.join(SUBJECTS)}"
        )
    if not PROFILES[work["profile"]].swarm:
        if features is not None or "focus" in work:
            raise PlanError(f"has 'features' or a 'focus', but the profile {work['profile']} has none")
        return None
    if not isinstance(features, list) or any(name not in list(Feature) for name in features):
        raise PlanError(f"has a workload with wrong 'features': {features}; there are {', '.join(Feature)}")
    focus = work.get("focus", Focus.ANY)
    if focus not in list(Focus):
        raise PlanError(f"has a workload with a wrong 'focus': {focus}; there are {', '.join(Focus)}")
    if plan.settings.get("members"):
        raise PlanError("has 'members', but the profile swarm has none")
    fsync = Fsync(plan.settings["fsync"])
    mix = draw_mix(
        choices,
        fsync,
        focus=Focus(focus),
        features=list(map(Feature, features)),
        brokers=work["brokers"],
        seconds=work["seconds"],
        slow_links=flags.pop("slow_links"),
    )
    return attrs.evolve(mix, shipped=tuple(shipped), **flags)


def _is_member(options: Any) -> bool:
    return isinstance(options, dict) and all(
        type(value) in MEMBER_OPTIONS.get(name, ()) for name, value in options.items()
    )


def known_bug(name: str) -> Plan | None:
    """The plan that shows what happens without this protection, or None if the broker does not have it.

    It has no digest, because most changes of the broker change its run. `tautolog.campaign.tries` finds its bug nevertheless.
    """
    path = KNOWN_BUGS / f"{name}.json"
    if not path.exists():
        return None
    plan = read(path)
    return attrs.evolve(plan, settings={**plan.settings, "tautolog": __version__}).with_checksums()


def differences(plan: Plan, again: Plan) -> list[str]:
    """The reasons why a replay differs from the saved run. Empty if it is the same run."""
    if plan.digest == again.digest:
        return []
    if not plan.digest:
        return ["the plan has no digest"]
    found = [f"{name} is enabled" for name in plan.without if name not in again.without]
    version = plan.settings.get("tautolog")
    if version != __version__:
        found.append(f"the plan was saved by Tautolog {version}, and this is {__version__}")
    edited = plan.edited()
    if edited is None:
        return found or ["the plan was edited, or the code of Tautolog has changed"]
    # A drill does not run, and releases have shipped plans whose checksums do not cover it.
    found += [f"{name!r} was edited" for name in edited if name != "drill"]
    return found or ["the plan was not edited, so the code of Tautolog has changed"]
