"""The frame of a report: one HTML file that needs no network, with a light and a dark theme.

A page contains no address, not even if a value in it is one.
"""

from __future__ import annotations

import json
from html import escape
from pathlib import Path
from typing import Any

from tautolog_checkers.verdict import Outcome

STYLE = Path(__file__).with_name("shell.css")
POLICY = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; img-src data:"


def document(title: str, body: str, style: str, outcome: Outcome | None = None) -> str:
    """A whole page. `body` is HTML. The outcome gives its colour to the `header` element."""
    verdict = "" if outcome is None else f' data-verdict="{outcome}"'
    return f"""<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="{POLICY}">
<title>{plain(title)}</title>
<link rel="icon" href="data:,">
<style>
{STYLE.read_text(encoding="utf-8")}{style}
</style>
</head>
<body{verdict}>
{body}
</body>
</html>
"""


def drawn_page(assets: Path, title: str, outcome: Outcome, parts: dict[str, str], scene: dict[str, Any]) -> str:
    """A page whose script draws `scene`.

    Args:
        assets: a folder with `page.css`, `page.js` and the body `page.html`, which has placeholders such as `{{headline}}`.
        title: the title, as text.
        outcome: the verdict.
        parts: placeholder -> HTML.
        scene: the data that the script finds in the element `#scene`.

    """
    body, style, script = ((assets / f"page.{kind}").read_text(encoding="utf-8") for kind in ("html", "css", "js"))
    for name, text in {"headline": str(outcome).capitalize(), **parts}.items():
        body = body.replace("{{" + name + "}}", text, 1)
    data = (
        json.dumps(scene, ensure_ascii=False, separators=(",", ":")).replace("<", "\\u003c").replace("://", ":\\/\\/")
    )
    body += f'<script type="application/json" id="scene">{data}</script>\n<script>\n{script}</script>'
    return document(title, body, style, outcome)


def plain(text: object) -> str:
    """Escape text for HTML, so that it contains no address and no placeholder."""
    return escape(str(text)).replace("://", "&#58;//").replace("{{", "&#123;{")
