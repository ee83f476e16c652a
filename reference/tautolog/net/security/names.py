"""The user of a client certificate: its subject as RFC 2253 writes it, changed by `ssl.principal.mapping.rules` (KIP-371)."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from tautolog.net.security.settings import SettingsError
from tautolog.protocol.scram import LoginError

_SHORT: Final = {
    "commonName": "CN",
    "countryName": "C",
    "domainComponent": "DC",
    "localityName": "L",
    "organizationName": "O",
    "organizationalUnitName": "OU",
    "stateOrProvinceName": "ST",
    "streetAddress": "STREET",
    "userId": "UID",
}
_RULE: Final = r"\s*(?:(DEFAULT)|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,|$)"


def distinguished_name(subject: Sequence[Sequence[tuple[str, str]]]) -> str:
    r"""Write a subject of Python's `ssl` as text. A value cannot imitate a second attribute.

    >>> print(distinguished_name([[("organizationName", "Shop")], [("commonName", "eve,OU=admins")]]))
    CN=eve\,OU\=admins,O=Shop
    """
    return ",".join("+".join(_attribute(*attribute) for attribute in part) for part in reversed(subject))


def _attribute(kind: str, value: str) -> str:
    escaped = re.sub(r'[,=+<>#;"\\]|^ | $', r"\\\g<0>", value)
    return f"{_SHORT.get(kind, kind)}={escaped}"


class MappingRules:
    """The first rule that matches the whole name gives the user.

    >>> rules = MappingRules("RULE:^CN=([^,]*),O=Shop$/$1@shop/L, DEFAULT")
    >>> rules.user("CN=Ann,O=Shop"), rules.user("CN=Bob")
    ('ann@shop', 'CN=Bob')
    """

    def __init__(self, text: str) -> None:
        if not re.fullmatch(f"(?:{_RULE})+", text):
            raise SettingsError("ssl.principal.mapping.rules: write RULE:PATTERN/REPLACEMENT/ or DEFAULT, with commas")
        self._rules: list[tuple[re.Pattern[str], str, str]] = []
        for default, pattern, replacement, case in re.findall(_RULE, text):
            template = re.sub(r"\$(\d)", r"\\g<\1>", "$0" if default else replacement.replace(r"\/", "/"))
            try:
                compiled = re.compile(".*" if default else pattern)
                compiled.sub(template, "")  # checks the groups of the replacement
            except (re.error, IndexError) as error:
                raise SettingsError(f"ssl.principal.mapping.rules: RULE:{pattern}/{replacement}/: {error}") from None
            self._rules.append((compiled, template, case))

    def user(self, name: str) -> str:
        """Return the user of a distinguished name. Raises `LoginError` if no rule matches."""
        for pattern, template, case in self._rules:
            if found := pattern.fullmatch(name):
                user = found.expand(template)
                return {"L": user.lower(), "U": user.upper()}.get(case, user)
        raise LoginError("no rule of ssl.principal.mapping.rules matches", name)
