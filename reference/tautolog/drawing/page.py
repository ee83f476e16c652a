"""Writes the page of a run: one file that needs no network. The same run gives the same bytes."""

from __future__ import annotations

from pathlib import Path

from tautolog.drawing.scene import PageContent, Result, as_json, build_scene
from tautolog.drawing.watching import Watch
from tautolog_checkers import Outcome
from tautolog_checkers.guarantees import broken_guarantee
from tautolog_checkers.report.shell import drawn_page, plain
from tautolog_spec.bugs import find_bug


def render_page(watch: Watch, result: Result, title: str) -> str:
    """The page of a run that was watched."""
    summary = _sentence(result) + _features(result) + "".join(map(_protection, result.plan.without))
    return render_scene(build_scene(watch, result), title, result.verdict.outcome, summary)


def render_scene(scene: PageContent, title: str, outcome: Outcome, summary: str) -> str:
    """The page of a scene. `summary` is the HTML below the headline."""
    parts = {"summary": summary, "moments": _moments(scene)}
    return drawn_page(Path(__file__).parent, title, outcome, parts, as_json(scene))


def _sentence(result: Result) -> str:
    guarantee = broken_guarantee(result.verdict)
    broken = "" if guarantee is None else f'<p class="soft">Broken guarantee: {plain(guarantee)}.</p>'
    return f'<p class="what">{plain(result.verdict.reason)}</p>{broken}'


def _features(result: Result) -> str:
    features = result.plan.workload.get("features")
    return f'<p class="soft">Features: {plain(", ".join(features))}.</p>' if features else ""


def _protection(fix: str) -> str:
    """Explain what the broker does wrong without this protection."""
    bug = find_bug(fix)
    assert bug is not None
    return f'<p class="soft"><b>Without {plain(fix)}: {plain(bug.title)}.</b> {plain(bug.description)}</p>'


def _moments(scene: PageContent) -> str:
    return "".join(
        f'<li data-kind="{one.kind}"><time>{one.time_ns / 1e9:.3f} s</time><a href="#m{number}">{plain(one.text)}</a></li>'
        for number, one in enumerate(scene.moments)
        if one.log in {None, scene.focus}
    )
