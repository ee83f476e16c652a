"""Keeps passwords out of what `tautolog test` prints and stores. A CI system hides them in its log, but not in a report that it publishes.

A password is known by its place: after a name such as `DB_PASSWORD`, or in a URL. One that the options or the environment have in such a
place is then hidden wherever it appears, because a program may print it without its name. The user and
the query values of a URL are hidden only within it, because most of them are ordinary words.

The command and pytest get the same texts, because `history_file.add_files` masks the message, the picture and the
history of a failure before either sees them. Files that a rerun reads, such as the options, keep their values.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final
from urllib.parse import unquote

from tautolog.common.passwords import HIDDEN, mask_urls

VARIABLE: Final = r"\$[A-Z_][A-Z0-9_]*"
"""The password of a login may name a variable of the shell instead."""
_NAME: Final = (
    r"(?:(?:password|passwd|passphrase|secret)[\w.-]{0,20}|pass|(?<=\w)(?<!old)pwd|(?<=;)pwd|token|auth|credentials?"
    r"|(?:api|access|private)[_.-]?key|user[_.-]info)"
)
_VALUE: Final = r"""(?:"(?P<double>[^"\n]+)"|'(?P<single>[^'\n]+)'|(?P<bare>[^\s'"]+))"""
_PLACES: Final = [
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        r"://[^\s:/@\[]*:(?!\d+[/?,])(?P<bare>[^\s'\"]+)@",
        r"\w:(?P<bare>[^\s:'\"]+)@(?:tcp|unix)\(",
        rf"""{_NAME}["']?(?:=|\s=\s|:\s?){_VALUE}""",
        rf"--[\w.-]{{0,40}}{_NAME} +(?!-){_VALUE}",
        r"""(?<!\S)(?:-u|--user|--login)[ =]["']?[^\s:]*:(?P<bare>[^\s'"]+)""",
        r"""authorization["']?: ?["']?\w+ (?P<bare>[^\s'"]+)""",
        r'jaas[._]config=[^;\n]*?\buser_[\w-]+="(?P<double>[^"]+)"',
        rf"\b(?:mysql|mariadb)\b[^\n|;]*? (?-i:-p){_VALUE}",
        rf"\b(?:sshpass|(?:docker|podman|oc|az) login\b[^\n|;&]*?) +(?-i:-p) *{_VALUE}",
        rf"\becho +{_VALUE} *\| *(?:sudo +(?-i:-S)|[^\n|;&]*--password-stdin)",
        rf"\b(?:redis|valkey)-cli\b[^\n|;]*? -a +{_VALUE}",
    )
]
_LETTERS: Final = str.maketrans("0123456789", "abcdefghij")
_SHORTEST: Final = 4
_NO_SECRETS: Final = frozenset({"true", "false", "none", "null", "[hidden]"})


def _is_secret(text: str) -> bool:
    """A variable of the shell only names a password. A bare value includes the punctuation after it."""
    bare = text.lower().rstrip(",;})")
    is_masked = re.fullmatch(r"\*\*\*[a-z]*", bare)
    return bare not in _NO_SECRETS and not is_masked and not re.fullmatch(r"\$\{?[A-Z_][A-Z0-9_]*\}?", text)


def _in_places(text: str, mask: Callable[[str], str] = lambda _: HIDDEN) -> str:
    def hide(found: re.Match[str]) -> str:
        name = found.lastgroup or ""
        if not _is_secret(found[name]):
            return found[0]
        return (
            found.string[found.start() : found.start(name)]
            + mask(found[name])
            + found.string[found.end(name) : found.end()]
        )

    for place in _PLACES:
        text = place.sub(hide, text)
    return text


def shortened(text: str, length: int) -> str:
    """Cut a text of the user for a message. The dots let `Passwords` find a password that was cut.

    >>> Passwords(["--password hunter2hunter"]).hide(shortened("sent hunter2hunter", 14))
    'sent ***...'
    """
    return text if len(text) <= length else f"{text[:length]}..."


def short_repr(value: object, length: int = 80) -> str:
    """Return the representation of a value for a message."""
    return shortened(repr(value), length)


class Passwords:
    """The passwords in the `texts` of the options, and in some sets of `variables`.

    >>> Passwords(["psql postgresql://shop:s3cret@db/shop"]).hide("s3cret is refused; token=abc")
    '*** is refused; token=***'
    """

    def __init__(self, texts: Iterable[str], *variables: Mapping[str, str]) -> None:
        texts, pairs = list(texts), [pair for mapping in variables for pair in mapping.items()]
        self._texts: list[str] = texts
        self._variables = variables
        known = {value for name, value in pairs if re.search(rf"{_NAME}$", name, re.IGNORECASE)}
        for text in (*texts, *(value for _, value in pairs)):
            for found in (found for place in _PLACES for found in place.finditer(text)):
                secret = found[found.lastgroup or ""]
                known |= {secret, unquote(secret), re.split(r"[&;,]", secret)[0]}
        # A password such as `postgres` is also the name of the user. Hiding that word everywhere would tell the password.
        words = set(re.findall(r"\b[a-z]{1,8}\b", _in_places(" ".join(["tautolog test", *texts]))))
        secrets = sorted((text for text in known - words if len(text) >= _SHORTEST and _is_secret(text)), key=len)
        self._secrets = secrets
        self._known = [
            re.compile(re.escape(text) if len(text) > 2 * _SHORTEST else rf"(?<![^\W_]){re.escape(text)}(?![^\W_])")
            for text in reversed(secrets)
        ]

    def __or__(self, other: Passwords) -> Passwords:
        return Passwords([*self._texts, *other._texts], *self._variables, *other._variables)

    def occur_in(self, text: str) -> bool:
        """Whether a text has one of the passwords of the options or the variables."""
        return any(secret.search(text) for secret in self._known) or any(self._cut_in(text))

    def _cut_in(self, text: str) -> Iterator[tuple[str, str]]:
        """Yield the parts of passwords that remain where a value was shortened, with and without its dots."""
        for secret in self._secrets if "..." in text else ():
            for length in range(len(secret) - 1, _SHORTEST - 1, -1):
                start, end = secret[:length], secret[-length:]
                yield from (pair for pair in ((f"{start}...", start), (f"...{end}", end)) if pair[0] in text)

    def hide(self, text: str, mask: Callable[[str], str] = lambda _: HIDDEN) -> str:
        """Return the text with stars, or another `mask`, in the place of each password."""
        for secret in self._known:
            text = secret.sub(lambda found: mask(found[0]), text)
        for with_dots, part in self._cut_in(text):
            text = text.replace(with_dots, with_dots.replace(part, mask(part)))
        text = mask_urls(text, lambda part: mask(part) if _is_secret(part) else part)
        return _in_places(text, mask)

    def distinct_masks(self) -> Callable[[str], str]:
        """Return a function like `hide` that gives each password a mask of its own. It has no digits, which could look like an id.

        >>> Passwords([]).distinct_masks()("token=one token=two token=one")
        'token=***a token=***b token=***a'
        """
        numbers: dict[str, int] = {}

        def mask(secret: str) -> str:
            return HIDDEN + str(numbers.setdefault(secret, len(numbers))).translate(_LETTERS)

        return lambda text: self.hide(text, mask)
