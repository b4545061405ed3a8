"""Convert a journal into the run record that the history stores."""

import hashlib
import json
import math
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from stressor import __version__, wire
from stressor.core.findings import Measurement, PhaseResult
from stressor.core.past import Job, PastFigure, PastPhase, PastRun, Version
from stressor.core.setups import deserialize_snapshot
from stressor.errors import JournalError
from stressor.journal import Journal
from stressor.model import Verdict
from stressor.report import read
from stressor.report.facts import Data, RunReport
from stressor.report.fold import fold

_TOLERATION_KEYS = ("tolerations", "control_plane_nodes")
OF_THE_RUN = ("run", "namespace", "storage_notes", "storage_apart", "accepted", "later", "levels")
"""Plan keys that differ between runs of the same load."""
OF_ANY_STEP = ("density", "disk")
"""Kinds whose measurements do not name their step: if one step is invalid, another's would take its place."""
_STEP = re.compile(r"(^|, )step (\d{1,9})(?=$|: )")


def past(journal: Journal) -> PastRun:
    """Evaluate a journal with this version of stressor. Raises JournalError if it has no run ID."""
    head = {} if journal.header is None else wire.to_shallow_dict(journal.header)
    run, started_unix_s = read.text(head, "run"), read.number(head, "anchor_unix_s")
    if not run or started_unix_s is None:
        raise JournalError("the journal header is missing or damaged; the run may have died at startup")
    report = fold(journal)
    plan = _data(journal, "note.Plan")
    blank = _blank(plan)
    return PastRun(
        run=run,
        cluster=read.text(head, "cluster"),
        suite=read.text(head, "suite"),
        started_unix_s=started_unix_s,
        verdict=report.verdict,
        exit_code=report.exit_code,
        plan=digest(plan) if plan else "",
        version=read.text(head, "version"),
        judged_by=__version__,
        job=Job(read.text(head, "revision"), read.text(head, "build_url")),
        setup=deserialize_snapshot(_data(journal, "note.Setup")),
        versions=tuple(_versions(_data(journal, "note.Versions"))),
        phases=tuple(kept_phase(phase, plan, report, blank) for phase in report.phases),
    )


def digest(plan: Data) -> str:
    """Return the SHA-256 of a plan without its run-specific keys.

    Tolerations are left out: they do not change the load, so runs with and without them stay comparable.
    """
    same = {name: value for name, value in plan.items() if name not in OF_THE_RUN}
    if steps := read.parts(plan, "steps"):
        same["steps"] = [{key: value for key, value in step.items() if key not in _TOLERATION_KEYS} for step in steps]
    return hashlib.sha256(json.dumps(same, sort_keys=True).encode("ascii")).hexdigest()


def _data(journal: Journal, kind: str) -> Data:
    return next((record.data for record in journal.filter_records((kind,))), {})


def _versions(data: Data) -> Iterator[Version]:
    nodes = read.part(data, "nodes")
    for node in filter(None, nodes):
        found = read.part(nodes, node)
        told = ((one, read.text(found, one)) for one in found)
        yield from (Version(node, one, version) for one, version in told if version)


def _blank(plan: Data) -> Callable[[str], str]:
    """Return a function that replaces the plan's host names with `*`."""
    steps = read.parts(plan, "steps")
    loaded = (node for step in steps for node in read.texts(step, "nodes"))
    names = {*read.texts(plan, "guarded"), *loaded} - {""}
    if not names:
        return str
    one_of_them = "|".join(map(re.escape, sorted(names)))
    host = re.compile(rf"(?<![\w.-])(?:{one_of_them})(?![\w-]|\.\w)")
    return lambda source: host.sub("*", source)


def kept_phase(judged: PhaseResult, plan: Data, report: RunReport, blank: Callable[[str], str]) -> PastPhase:
    steps = [one for one in read.parts(plan, "steps") if read.text(one, "phase") == judged.phase]
    phase = _alone(judged, read.whole(steps[0], "index") or 0) if steps else judged
    return PastPhase(
        phase=phase.phase,
        kind=phase.kind,
        verdict=phase.verdict,
        measured=phase.measured,
        doubt=_doubt(phase, len(steps), report),
        figures=tuple(PastFigure(figure, blank(figure.source)) for figure in _told_apart(phase.measurements)),
    )


def _alone(phase: PhaseResult, first: int) -> PhaseResult:
    """Number the phase's steps from 0, so that adding a step to another phase does not shift its series."""

    def own(text: str) -> str:
        return _STEP.sub(lambda found: f"{found[1]}step {int(found[2]) - first}", text)

    figures = tuple(replace(one, source=own(one.source)) for one in phase.measurements)
    return replace(phase, measurements=figures, reasons=tuple(map(own, phase.reasons)))


def _doubt(phase: PhaseResult, steps: int, report: RunReport) -> str:
    """Return why the phase's measurements are invalid, or "".

    They are invalid if its verdict is UNKNOWN, or if it ended early, even with FAIL.
    """
    if report.steps and report.steps[-1].phase == phase.phase:
        if report.stop is not None:
            return f"load was stopped: {report.stop.detail}"
        if report.exit_code is None:
            return "the run did not finish"
    mixed = steps > 1 and phase.kind in OF_ANY_STEP and phase.reasons
    if phase.verdict is not Verdict.UNKNOWN and not mixed:
        return ""
    unknown = (one.text for one in phase.findings if one.severity is Verdict.UNKNOWN)
    return "; ".join(phase.reasons) or next(unknown, "") or phase.measured or "no valid measurement"


def _told_apart(figures: Sequence[Measurement]) -> Iterator[Measurement]:
    """Number measurements that repeat a name and source, as two steps may."""
    seen = set[tuple[str, str]]()
    for figure in figures:
        source, number = figure.source, 1
        while (figure.name, source) in seen:
            number += 1
            source = f"{figure.source} ({number})"
        seen.add((figure.name, source))
        value, low, high = map(_finite, (figure.value, figure.low, figure.high))
        yield replace(figure, source=source, value=value, low=low, high=high)


def _finite(value: float | None) -> float | None:
    """Return None for infinity or NaN: a sum of finite values can overflow."""
    return value if value is not None and math.isfinite(value) else None
