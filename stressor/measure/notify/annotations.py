"""Grafana annotations for a run and its phases."""

import html
import json
from collections.abc import Mapping
from dataclasses import dataclass

from stressor.base.model.outcomes import Verdict
from stressor.engine.journal.reader import Journal
from stressor.measure.report.builder import build_report
from stressor.measure.report.results.phases import list_load_spans

ANNOTATION_TAG = "stressor"
"""The tag that dashboards filter on."""


@dataclass(frozen=True, slots=True)
class AnnotationRegion:
    """A wall-clock time range. `phase` is empty for the whole run."""

    phase: str
    from_unix_s: float
    to_unix_s: float
    text: str


@dataclass(frozen=True, slots=True)
class RunVerdicts:
    """A run's exit code, and its verdicts by phase."""

    exit_code: int | None
    phases: Mapping[str, Verdict]


def build_annotation_regions(journal: Journal, run: RunVerdicts | None = None) -> tuple[AnnotationRegion, ...]:
    """Return one region for the run and one for each phase's load; none if the journal has no times.

    `run` is the journal's evaluation, if the caller already has it.
    """
    if journal.header is None or not journal.records:
        return ()
    if run is None:
        report = build_report(journal)
        run = RunVerdicts(report.exit_code, {phase.phase: phase.verdict for phase in report.phases})
    header = journal.header
    start_unix_s = header.anchor_unix_s
    code = "no exit code" if run.exit_code is None else f"exit code {run.exit_code}"
    title = f"stressor run {header.run}: suite {header.suite} on {header.cluster}, {code}"
    regions = [AnnotationRegion("", start_unix_s, start_unix_s + journal.records[-1].t, title)]
    for span in list_load_spans(journal):
        if not span.problem:
            text = f"phase {span.name} of run {header.run}: {run.phases.get(span.name, 'unknown')}"
            regions.append(AnnotationRegion(span.name, span.from_unix_s, span.to_unix_s, text))
    return tuple(regions)


def render_annotation(region: AnnotationRegion, cluster: str) -> bytes:
    """Render the body for Grafana's annotations API, which displays the text as HTML."""
    kind = f"phase:{region.phase}" if region.phase else "run"
    document = {
        "time": round(1000 * region.from_unix_s),
        "timeEnd": round(1000 * region.to_unix_s),
        "tags": [ANNOTATION_TAG, f"cluster:{cluster}", kind],
        "text": html.escape(region.text),
    }
    return json.dumps(document).encode("ascii")
