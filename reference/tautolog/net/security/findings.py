"""Words the problems of a node's certificates for `cluster health` (`tautolog.core.runtime.problems`)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Final, NamedTuple

from tautolog.core.runtime.problems import NOT_LOADED, OwnProblem
from tautolog.net.security.lifetimes import Lifetime
from tautolog.net.security.self_test import RefusedCertificateError
from tautolog.net.security.settings import SettingsError

_NEEDS: Final = (
    "a node's certificate needs serverAuth and clientAuth, its host name, a CA of the truststore, "
    "and a subject in super.users"
)


class CertificateState(NamedTuple):
    """What one listener knows about its certificates."""

    chain: Sequence[Lifetime]
    """The certificate that is in use, and then its CAs."""
    errors: Sequence[SettingsError]
    """Why the listener has not taken the present keystore or truststore."""
    refusal: str
    """Why the other nodes would refuse the certificate that is in use, or an empty text."""


def problems(listeners: Mapping[str, CertificateState], now: datetime) -> Iterator[OwnProblem]:
    """Listeners usually share their files, so each problem is reported once, with the names of its listeners."""
    names: dict[OwnProblem, list[str]] = {}
    for name, state in listeners.items():
        for problem in _of_listener(state, now):
            names.setdefault(problem, []).append(name)
    for problem, affected in names.items():
        label = "listeners" if len(affected) > 1 else "listener"
        yield problem._replace(text=f"{problem.text} ({label} {', '.join(affected)})")


def _of_listener(state: CertificateState, now: datetime) -> Iterator[OwnProblem]:
    for error in state.errors:
        if isinstance(error, RefusedCertificateError):
            text = f"keeps its old certificate only until it restarts, because {error}"
            yield OwnProblem("certificate-unusable", text, f"replace the new one before this node restarts; {_NEEDS}")
        else:
            text = f"cannot load its changed TLS files, and uses their old contents: {error}"
            yield OwnProblem(NOT_LOADED, text, "complete or correct the files, because they would stop the next start")
    ending = [lifetime for lifetime in state.chain if lifetime.ends_soon(now)]
    for lifetime in ending:
        what = "a certificate that"
        advice = "renew the certificate, and replace its file, which needs no restart"
        if lifetime is not state.chain[0]:
            what = "a certificate whose CA"
            advice = "renew or replace the CA, which needs no restart"
        end = f"{lifetime.end:%Y-%m-%d %H:%M:%S} UTC"
        if lifetime.end < now:
            yield OwnProblem("certificate-expired", f"has {what} expired at {end}", advice)
        else:
            yield OwnProblem("certificate-expires", f"has {what} expires at {end}", advice)
    if state.refusal and not any(lifetime.end < now for lifetime in ending):
        text = f"has a certificate that the other nodes would refuse on a new connection: {state.refusal}"
        yield OwnProblem("certificate-unusable", text, f"correct its certificate or truststore now; {_NEEDS}")
