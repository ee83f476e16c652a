"""Turns the JAAS file of a broker into `sasl.jaas.config` of its listeners, for `tautolog serve --from-env`.

As in Kafka, a listener uses the section `NAME.KafkaServer`, or else `KafkaServer`, and a config wins over the file. The other sections
are for clients and for ZooKeeper. No message quotes the file, because it has passwords.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from tautolog.client.errors import InvalidInput
from tautolog.core.configs.broker import BrokerConfig
from tautolog.net.security.policy import protocol_of
from tautolog.net.security.settings import SettingsError, jaas_options, read_file

PROPERTY: Final = "java.security.auth.login.config"
_CONFIG: Final = "sasl.jaas.config"
_SERVER: Final = "KafkaServer"
_MECHANISMS: Final = {
    "PlainLoginModule": ("plain",),
    "ScramLoginModule": ("scram-sha-256", "scram-sha-512"),
    "OAuthBearerLoginModule": ("oauthbearer",),
}
_TOKEN: Final = re.compile(r"""("(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')|//[^\n]*|/\*.*?(?:\*/|\Z)|(.)""", re.DOTALL)
"""A string, a comment, or one other character."""


def location(java_options: str) -> str | None:
    """Return the file that these options of Java name. The last one counts.

    >>> location("-Xmx1G -Djava.security.auth.login.config=file:/etc/kafka/jaas.conf -ea"), location("-Xmx1G")
    ('/etc/kafka/jaas.conf', None)
    """
    found = re.findall(rf"""-D{re.escape(PROPERTY)}==?["']?(?:file:(?://)?)?([^\s"']+)""", java_options)
    return found[-1] if found else None


def configs(path: str, settings: Mapping[str, str]) -> dict[str, str] | None:
    """Return the configs that the file adds to these, or None if no listener has SASL. Raises `InvalidInput`."""
    try:
        listeners = with_sasl(settings)
        if not listeners:
            return None
        sections = _sections(path, read_file(PROPERTY, path))
    except SettingsError as error:
        raise InvalidInput(str(error)) from None
    found: dict[str, str] = {}
    for listener in listeners:
        prefix = f"listener.name.{listener}."
        configured = [
            name for name in settings if name == _CONFIG or (name.startswith(prefix) and name.endswith(_CONFIG))
        ]
        entries = sections.get(f"{listener}.{_SERVER}", sections.get(_SERVER, []))
        if not entries and not configured:
            raise InvalidInput(f"{path} has no login module in a section {_SERVER} or {listener}.{_SERVER}")
        for entry in entries:
            module = entry.split()[0].rpartition(".")[2]
            if module not in _MECHANISMS:
                raise InvalidInput(f"{path}: Tautolog supports only the login modules {', '.join(_MECHANISMS)}")
            for name in (f"{prefix}{mechanism}.{_CONFIG}" for mechanism in _MECHANISMS[module]):
                if name in found:
                    raise InvalidInput(
                        f"{path}: the section of the listener {listener} has two entries for {module}: merge them into one"
                    )
                if not {name, prefix + _CONFIG, _CONFIG}.intersection(configured):
                    found[name] = entry
    return found


def with_sasl(settings: Mapping[str, str]) -> list[str]:
    """The listeners with SASL, as the names of configs have them. A broker may call the controllers without having their listener."""
    config = BrokerConfig({name: text for name, text in settings.items() if name == "listener.security.protocol.map"})
    given = f"{settings.get('listeners', '')},{settings.get('controller.listener.names', '')}"
    names = dict.fromkeys(entry.partition(":")[0].strip().upper() for entry in given.split(",") if entry.strip())
    return [name.lower() for name in names if name and protocol_of(config, name, for_nodes=True).sasl]


def _sections(path: str, text: str) -> dict[str, list[str]]:
    """The entries of each section, in the form of `sasl.jaas.config`."""
    sections: dict[str, list[str]] = {}
    entries: list[str] | None = None
    pending: list[str] = []
    for token in _TOKEN.finditer(text):
        if token[2] not in {"{", "}", ";"}:
            pending.append(token[1] or token[2] or " ")
            continue
        words, pending = "".join(pending).strip(), []
        if token[2] == "{" and entries is None and len(words.split()) == 1:
            entries = sections.setdefault(words.strip('"'), [])
        elif token[2] == ";" and entries is not None and _is_entry(words):
            entries.append(f"{words};")
        elif token[2] == "}" and entries is not None and not words:
            entries = None
        elif token[2] != ";" or words:
            line = text.count("\n", 0, token.start()) + 1
            raise InvalidInput(f'{path}, line {line}: write NAME {{ MODULE required NAME="VALUE"; }};')
    if entries is not None or "".join(pending).strip():
        raise InvalidInput(f"{path} ends in the middle of a section: close it with }};")
    return sections


def _is_entry(text: str) -> bool:
    try:
        jaas_options({_CONFIG: text})
    except SettingsError:
        return False
    return bool(text)
