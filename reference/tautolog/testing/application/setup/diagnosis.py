"""Says why a program does not get to its work, and which option helps. It knows no library: its evidence is the traffic and the output."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final

from tautolog.local.programs.contacts import Contacts
from tautolog.testing.application.passwords import shortened

MECHANISMS: Final = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
LAST_LINES: Final = 15
_USUAL_PORT: Final = r"[1-5]?909[2-4]"
_FRAME: Final = re.compile(r"\s+(at \S|\.\.\. \d+ (more|common))")
"""A line of a stack trace, of which hundreds may follow the line that has the reason."""
_LOCAL: Final = re.compile(r"(?:localhost|127\.0\.0\.1|\[::1\])(?:/[\d.]+)?(?::|['\"], ?)(\d{4,5})\b")
ADDRESS: Final = (
    "The address is in KAFKA_BOOTSTRAP_SERVERS. If the program takes it from another variable, give --env NAME={bootstrap}; if from "
    "an argument, write {bootstrap} there; and if from a config file, give --port PORT, and write 127.0.0.1:PORT in that file."
)
FIRST_INPUT: Final = (
    "If it connects only for its first input, such as a request or a line in a file, send that with --load-command."
)
NEEDS_TOPIC: Final = "If it has ended because its input topic does not exist yet, name that topic with --topic."
OLD_CLIENT: Final = (
    "If its output speaks of an unsupported version or feature, upgrade its Kafka client: like Apache Kafka 4, the broker lacks "
    "the oldest versions of the protocol."
)


def refused_at_once(contacts: Contacts, complaints: Sequence[str], *, has_login: bool) -> str:
    """Say why the broker serves no request of a client, or return nothing. `complaints` are the warnings in its log."""
    if contacts.uses_tls:
        return (
            "the program connects with TLS, which the broker of the test does not have, because the test must read the requests. "
            "Switch TLS off in the program's settings: its security protocol must be PLAINTEXT, or SASL_PLAINTEXT with --login."
        )
    if contacts.mechanism and contacts.mechanism not in MECHANISMS and not contacts.is_logged_in:
        return (
            f"the program logs in with {contacts.mechanism}, and --login has only {', '.join(MECHANISMS)}. "
            "Choose one of these in the program's settings, or switch its login off."
        )
    if contacts.mechanism and not has_login:
        return f"the program logs in with {contacts.mechanism}. Give the broker its user with --login USER:PASSWORD."
    if any(text.startswith("login-refused") for text in complaints) and not contacts.is_logged_in:
        if contacts.mechanism:
            return "the broker refuses the program's login. --login must have the same user and password."
        return "the program does not log in, but the broker expects it. Remove `login` from the options."
    return ""


def refused_version(warning: str) -> str:
    """Name the request whose version a warning of the broker refuses, or return nothing. The client only sees its connection close."""
    found = re.search(r"(\w+) version (\d+) is outside (\d+)-(\d+)", warning)
    if found is None:
        return ""
    request, version, oldest, newest = found.groups()
    advice = (
        "Like Apache Kafka 4, it lacks the oldest versions: upgrade the Kafka client, or raise the Kafka version in its settings."
        if int(version) < int(oldest)
        else "Lower the Kafka version in the client's settings."
    )
    return f"The broker has refused {request} version {version}, because it has only versions {oldest} to {newest}. {advice}"


def refused_user(complaints: Sequence[str]) -> str:
    """Return the user whose login the broker has refused, or nothing."""
    found = re.search(r'^login-refused .* user="?([^\s"]+)', "\n".join(complaints), re.MULTILINE)
    return found[1] if found else ""


def other_kafkas(servers: Iterable[str]) -> list[str]:
    """Return the servers that have a usual port of Kafka."""
    return sorted(server for server in servers if re.search(rf":{_USUAL_PORT}$", server))


def fixed_port(output: str, own_ports: Iterable[int]) -> int | None:
    r"""Return the port of this machine at which the output of a program expects Kafka.

    >>> fixed_port("pool at localhost:5432\ndial tcp 127.0.0.1:29092: connection refused", [])
    29092
    """
    own = set(own_ports)
    for line in reversed(output.splitlines()):
        for port in _LOCAL.findall(line):
            is_kafka = re.fullmatch(_USUAL_PORT, port) or re.search(
                rf"(?i)bootstrap.{{0,30}}{port}|{port}/bootstrap", line
            )
            if is_kafka and int(port) not in own and int(port) < 1 << 16:
                return int(port)
    return None


def reasons(contacts: Contacts, complaints: Sequence[str]) -> list[str]:
    """Return the lines about what the broker has refused."""
    found = [*contacts.refusals, *complaints][-5:]
    return ["The broker's reasons:", *(f"  {text}" for text in found)] if found else []


def registry_advice(output: str, *, has_registry: bool) -> list[str]:
    """Return a line if the output of a program names a schema registry, and the test has none."""
    is_needed = not has_registry and re.search(r"(?i)schema.?registry", output) is not None
    return [
        "Its output names a schema registry: --schema-registry starts one, whose address is in SCHEMA_REGISTRY_URL."
    ] * is_needed


def last_lines(output: str, ended: str = "") -> list[str]:
    """Return the end of what a program has printed, or what it had printed at the end of the process `ended`."""
    if ended:
        output = output.rpartition(f"--- {ended} has ended")[0] or output
    lines = [line for line in output.splitlines() if line.strip() and not _FRAME.match(line)]
    lines = [line for line in lines if not re.fullmatch(r"--- .* #\d+ (starts.*|has ended .*)", line)]
    shown = list(dict.fromkeys(reversed(lines)))[:LAST_LINES]
    return (
        ["Its last lines:", *(f"  {shortened(line, 400)}" for line in reversed(shown))]
        if shown
        else ["It has printed nothing."]
    )
