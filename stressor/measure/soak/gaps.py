"""The gaps that --tolerate-silence allowed in a soak. Their time counts as neither good nor bad."""

from collections import defaultdict
from dataclasses import replace

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding
from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import ProbeWindow
from stressor.base.objective.misses import count_misses
from stressor.base.objective.render import format_length, format_time
from stressor.base.objective.windows import measure_overlap_s
from stressor.measure.workloads.base.analysis import PhaseEvidence

ALLOWED_GAPS_S, ALLOWED_GAP_SHARE = 30.0, 0.01
"""Each host may be silent for this time or this share of the hold, whichever is longer."""
MAX_LISTED_GAPS = 4


def drop_unanswered_in_gaps(phase: PhaseEvidence) -> tuple[PhaseEvidence, list[ProbeWindow]]:
    """Return the evidence without the timeouts and skips in their server's gaps, and the windows that had them."""
    if not phase.silences:
        return phase, []
    gaps_by_host = {silence.host: phase.list_gap_spans(silence.host) for silence in phase.silences}
    windows, excused = [], []
    for window in phase.probe:
        unanswered = window.timeouts + window.skipped
        gaps = gaps_by_host.get(window.server, ())
        # A merged window that reaches beyond the gap counts whole: the server may have hung (I11).
        if not unanswered or not any(from_s <= window.from_s and window.to_s <= to_s for from_s, to_s in gaps):
            windows.append(window)
            continue
        excused.append(window)
        # An error was measured, so it counts. It gets only its share of the time, or one error would be an outage.
        if answered := count_misses(window, phase.objective).sent - window.timeouts:
            length_s = (window.to_s - window.from_s) * answered / (answered + unanswered)
            windows.append(replace(window, to_s=window.from_s + length_s, timeouts=0, skipped=0))
    return replace(phase, probe=windows), excused


def report_gaps(phase: PhaseEvidence, excused: list[ProbeWindow]) -> list[Finding]:
    findings = _report_long_gaps(phase, excused)
    if phase.silences:
        dropped_requests = sum(window.timeouts + window.skipped for window in excused)
        findings.append(Finding(Verdict.PASS, _describe_gaps(phase, dropped_requests), code=Code.SOAK_GAPS))
    if phase.silence_note:
        findings.append(Finding(Verdict.PASS, phase.silence_note, code=Code.SOAK_SILENCE_TOLERATED))
    return findings


def _describe_gaps(phase: PhaseEvidence, dropped_requests: int) -> str:
    count = len(phase.silences)
    total = format_length(sum(silence.length_s for silence in phase.silences))
    text = "1 gap in contact" if count == 1 else f"{count} gaps in contact, {total} in total"
    if dropped_requests:
        text += f" (requests not measured: {dropped_requests:,})"
    entries = []
    for silence in phase.silences[:MAX_LISTED_GAPS]:
        start = format_time(phase.anchor_unix_s + silence.from_s)
        entries.append(f"{silence.host} at {start} for {format_length(silence.length_s)}")
    if count > len(entries):
        entries.append(f"and {count - len(entries)} more (see --verbose)")
    return f"{text}: {', '.join(entries)}"


def _report_long_gaps(phase: PhaseEvidence, excused: list[ProbeWindow]) -> list[Finding]:
    holds = [step.held for step in phase.steps if step.held is not None]
    limit_s = max(ALLOWED_GAPS_S, ALLOWED_GAP_SHARE * sum(held.length_s for held in holds))
    totals_s = defaultdict[str, float](float)
    for silence in phase.silences:
        for held in holds:
            totals_s[silence.host] += measure_overlap_s((silence.from_s, silence.to_s), (held.from_s, held.to_s))
    # With its margins, a gap of 2 s excuses a hang of 8 s, so the API server's silence has the same limit.
    unanswered_seconds = defaultdict[str, set[int]](set)
    for window in excused:
        if any(held.from_s <= window.from_s < held.to_s for held in holds):
            unanswered_seconds[window.server].update(range(int(window.from_s), int(window.to_s)))
    findings = []
    for host, guard_s in totals_s.items():
        total_s = max(guard_s, len(unanswered_seconds[host]))
        # An overloaded host falls silent too, so many gaps could hide a fault (I11).
        if total_s > limit_s and host not in phase.context_hosts:
            text = f"{host} was silent for {total_s:.1f} s of the load (limit {limit_s:.1f} s)"
            advice = "check that host's load and the network path to it, then start a new soak"
            findings.append(Finding(Verdict.UNKNOWN, text, advice, code=Code.SOAK_GAPS_TOO_LONG))
    return findings
