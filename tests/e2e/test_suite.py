"""The full staging suite on the lab."""

import json
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from scripts.pages.results import format_provenance
from stressor.controller.dependencies import select_runnable_phases
from stressor.model import Verdict
from stressor.plan.phase_file import load_suite
from stressor.report.phases import NOT_RUN
from tests.e2e.harness import LabHarness
from tests.support.paths import ROOT
from tests.support.provenance import collect_provenance

pytestmark = [pytest.mark.lab, pytest.mark.evidence]

SUITE = ROOT / "phases" / "staging-full.yaml"
PAGE = ROOT / "build" / "scorecard.md"
LIMIT_S = 3 * 3600.0
"""Twice the suite's duration, to allow for resuming."""
CLEAN_EXIT_CODES = (0, 6, 7, 99)
"""The run completed or breached a limit, and all hosts are proven clean."""


@pytest.mark.timeout(LIMIT_S)
def test_evidence_suite(bed: LabHarness, tmp_path: Path) -> None:
    """Resume after each breach and before the soak, until every phase has a verdict or a reason."""
    options: tuple[str, ...] = ()
    for number in count():
        run = bed.start(SUITE, *options, log=tmp_path / f"{number}.log")
        try:
            code = run.wait_for_exit(LIMIT_S)
            report = json.loads(bed.stressor("report", run.name, "-o", "json").stdout)
            page = bed.stressor("report", run.name, "-o", "markdown").stdout
        finally:
            run.clean_up()
        print(run.name, code, flush=True)
        # Write after each run, so that a later failure does not lose an hour of measurements.
        provenance = format_provenance("suite", collect_provenance())
        PAGE.parent.mkdir(exist_ok=True)
        PAGE.write_text(f"{page}\n{provenance}\n")
        assert code in CLEAN_EXIT_CODES, run.read_output()
        if not list_resumable_phases(report):
            break
        options = ("--resume", run.name)
    earlier = (report["continued"] or {"phases": []})["phases"]
    unexplained = [
        phase["phase"]
        for phase in (*earlier, *report["phases"])
        if phase["verdict"] == "unknown" and not phase["reasons"] and not phase["measured"].startswith("skipped: ")
    ]
    assert unexplained == []


def list_resumable_phases(report: dict[str, Any]) -> tuple[str, ...]:
    """Return the phases that `--resume` would run; it is refused if there are none."""
    phases = (*(report["continued"] or {"phases": []})["phases"], *report["phases"])
    not_run = {item["phase"] for item in report["phases"] if item["measured"] == NOT_RUN}
    verdicts = {item["phase"]: Verdict(item["verdict"]) for item in phases if item["phase"] not in not_run}
    suite = load_suite(SUITE, inventory=None)
    return select_runnable_phases((phase for phase in suite.phases if phase.name in not_run), verdicts)[0]
