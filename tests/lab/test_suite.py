"""The whole series of a load test on the lab, to its end."""

import json
from itertools import count
from pathlib import Path

import pytest

from stressor.report.phases import NOT_RUN
from tests.evidence.sources import ROOT
from tests.lab.bed import Bed

pytestmark = [pytest.mark.lab, pytest.mark.evidence]

SUITE = ROOT / "phases" / "staging-full.yaml"
PAGE = ROOT / "docs" / "example-scorecard.md"
MADE = "Made by `make evidence-suite` on the [lab](lab.md); do not edit."
LIMIT_S = 3 * 3600.0
"""Twice as long as the suite takes, for what has to be gone on with."""
ENDED = (0, 6, 7, 99)
"""A run that came to an end by itself, or by a breach, with all hosts proven clean."""


@pytest.mark.timeout(LIMIT_S)
def test_evidence_suite(bed: Bed, tmp_path: Path) -> None:
    """A run ends at a breach, and before the soak; `--resume` goes on after it. In the end every
    phase has a verdict, or reasons for having none."""
    options: tuple[str, ...] = ()
    for number in count():
        run = bed.start(SUITE, *options, log=tmp_path / f"{number}.log")
        try:
            code = run.end(LIMIT_S)
            report = json.loads(bed.stressor("report", run.name, "-o", "json").stdout)
            page = bed.stressor("report", run.name, "-o", "markdown").stdout
        finally:
            run.make_sure()
        print(run.name, code, flush=True)
        # After each run: an hour of measurements should not be lost with the next one.
        PAGE.write_text(f"{page}\n{MADE}\n")
        assert code in ENDED, run.said()
        if not any(phase["measured"] == NOT_RUN for phase in report["phases"]):
            break
        options = ("--resume", run.name)
    earlier = (report["continued"] or {"phases": []})["phases"]
    mute = [
        phase["phase"]
        for phase in (*earlier, *report["phases"])
        if phase["verdict"] == "unknown"
        and not phase["reasons"]
        and not phase["measured"].startswith("skipped: ")
    ]
    assert mute == []
