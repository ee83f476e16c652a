"""Takes over the changes of a listener's security configs one by one, so that a bad one does not block a good one.

An operator removes a CA from the truststore while the file of the key is half written. The listener must stop to trust this CA, and
keep its old key. The file does not have that key any more, so the configs that are in use have the contents of their files.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, TypeAlias, TypeVar

from tautolog.net.security import tls
from tautolog.net.security.settings import Settings, SettingsError

Views: TypeAlias = Mapping[str, Settings]
"""The configs of a listener under the key "", and those of each SASL mechanism under its name."""

KEYSTORE: Final = "ssl.keystore"
TRUSTSTORE: Final = "ssl.truststore"

T = TypeVar("T")


def part_of(name: str) -> str:
    """Return the name of the configs that can only change together with this one."""
    if name.startswith(("ssl.keystore.", "ssl.key.")):
        return KEYSTORE
    return TRUSTSTORE if name.startswith("ssl.truststore.") else name


def with_contents(views: Views, part: str) -> Views:
    """Replace the files of the keystore or the truststore by their contents. Raises `SettingsError`."""
    if part not in {KEYSTORE, TRUSTSTORE}:
        return views
    contents = tls.keystore(views[""]) if part == KEYSTORE else tls.truststore(views[""])
    return replaced(views, dict.fromkeys(views, contents), part)


def renewed(used: Views, wanted: Views, load: Callable[[Views], T]) -> tuple[Views, T | None, dict[str, SettingsError]]:
    """Return the configs with each part of `wanted` that can be loaded, what `load` made of them, and the error of each other part.

    The second value is None if nothing has changed.
    """
    names = sorted({name for views in (used, wanted) for settings in views.values() for name in settings})
    # The keystore comes last, because `load` may judge it by the other configs.
    parts = sorted(dict.fromkeys(map(part_of, names)), key=KEYSTORE.__eq__)
    loaded = None
    while True:  # a part may need another one: `ssl.client.auth` needs a truststore
        errors = {}
        for part in parts:
            try:
                candidate = with_contents(replaced(used, wanted, part), part)
                if candidate != used:
                    loaded = load(candidate)
                    used = candidate
            except SettingsError as error:
                errors[part] = error
        if len(errors) in {0, len(parts)}:
            return used, loaded, errors
        parts = list(errors)


def replaced(views: Views, source: Views, part: str) -> Views:
    """Return `views` with the configs that `source` has for this part."""
    return {
        key: {name: text for name, text in settings.items() if part_of(name) != part}
        | {name: text for name, text in source[key].items() if part_of(name) == part}
        for key, settings in views.items()
    }
