from collections.abc import Sequence
from dataclasses import replace

from stressor.controller.dependencies import apply_sustained_levels, find_skip_reason, select_level_sources
from stressor.errors import ConfigError, Refused
from stressor.journal import read_journal
from stressor.model import Suite
from stressor.report.borne import list_sustained_loads
from stressor.report.facts import RunReport
from stressor.report.fold import build_report
from stressor.report.scorecard import list_all_phases
from stressor.state.lookup import find_journal
from stressor.workloads.registry import SOAK_KINDS


def apply_levels_from_runs(runs: Sequence[str], suite: Suite, cluster: str) -> Suite:
    """Set soak levels from the journals of `runs` (--levels-from). Without runs, return the suite unchanged."""
    reports = [build_report(read_journal(find_journal(run))) for run in runs]
    return apply_levels_from_reports(reports, suite, cluster) if reports else suite


def apply_levels_from_reports(reports: Sequence[RunReport], suite: Suite, cluster: str) -> Suite:
    """Set each soak to the levels sustained in `reports`. For a repeated phase, use the last verdict and lowest level.

    Raises ConfigError for a run on another cluster, and Refused if a phase in a soak's `stands_on` failed or a phase in
    its `needs` did not pass.
    """
    errors = [f"run {r.run} used cluster {r.cluster}" for r in reports if r.cluster != cluster]
    if errors:
        raise ConfigError(tuple(f"--levels-from: {text}, not {cluster}" for text in errors))
    sustained = tuple(dict.fromkeys(entry for report in reports for entry in list_sustained_loads(report)))
    verdicts = {entry.phase: entry.verdict for report in reports for entry in list_all_phases(report)}
    for soak in (phase for phase in suite.phases if phase.kind in SOAK_KINDS):
        phase_names = soak.depends_on or tuple(dict.fromkeys(o.phase for o in select_level_sources(soak, sustained)))
        if reason := find_skip_reason(replace(soak, depends_on=phase_names), verdicts):
            raise Refused(f"REFUSED: --levels-from: cannot run {soak.name} because {reason}. Nothing was started.")
    phases = (apply_sustained_levels(entry, sustained) if entry.kind in SOAK_KINDS else entry for entry in suite.phases)
    return replace(suite, phases=tuple(phases))
