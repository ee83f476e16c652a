"""Reads the certificates, the user and the password of `--command-config` again, for a worker that outlives them.

The other configs stay as they were at the start. So a file that is half written cannot switch TLS or the login off.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from tautolog.client import configs as client_config
from tautolog.client.errors import InvalidInput
from tautolog.net.security import tls
from tautolog.net.security.client import ClientSecurity
from tautolog.net.security.settings import SettingsError

_KEY: Final = ("ssl.key.", "ssl.keystore.")
_TRUST: Final = ("ssl.truststore.",)
_LOGIN: Final = ("sasl.username", "sasl.password", "sasl.jaas.config")


class CredentialFiles:
    """`configs` is what the file at `path` had at the start. `latest` is the last result of `read`."""

    def __init__(self, path: Path, configs: Mapping[str, str]) -> None:
        self._path = path.absolute()
        self._configs = {name: value for name, value in configs.items() if name.startswith(client_config.SECURITY)}
        self._contents: Mapping[str, str] = {}
        self.latest: Mapping[str, Any] = {}
        self._load(self._configs)

    def read(self) -> Mapping[str, Any]:
        """The settings for aiokafka. They are the same object while the files are unchanged. Raises `ValueError`."""
        configs = self._configs
        try:
            renewed = client_config.read(self._path) if self._path.is_file() else {}  # a pipe can be read only once
            for prefixes in (_KEY, _TRUST, _LOGIN):
                if group := {name: value for name, value in renewed.items() if value and name.startswith(prefixes)}:
                    configs = _without(configs, prefixes) | group
            self._load(configs)
        except (InvalidInput, SettingsError) as error:
            raise ValueError(str(error)) from None
        return self.latest

    def _load(self, configs: dict[str, str]) -> None:
        contents = configs
        if configs["security.protocol"].upper().endswith("SSL"):
            contents = _without(configs, _KEY + _TRUST) | {**tls.keystore(configs), **tls.truststore(configs)}
        if contents == self._contents:
            return
        security = ClientSecurity(contents)
        settings: dict[str, Any] = {"ssl_context": security.tls}
        if security.mechanism is not None:
            settings |= {"sasl_plain_username": security.user, "sasl_plain_password": security.password}
        self.latest = settings
        self._contents = contents


def _without(configs: Mapping[str, str], prefixes: tuple[str, ...]) -> dict[str, str]:
    return {name: value for name, value in configs.items() if not name.startswith(prefixes)}
