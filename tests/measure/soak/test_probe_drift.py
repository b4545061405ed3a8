"""A soak's drift from the latency probe, on histograms with a known answer."""

from dataclasses import replace
from random import Random

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective
from stressor.base.model.signals import ProbeVerb
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.results.capacity import select_fixes
from stressor.measure.report.results.headline_requests import describe_soaks
from tests.measure.soak.test_analysis import END_S, HELD, NODES, build_drift, build_noisy_series, build_soak
from tests.support.probe_windows import IDLE_S, draw_windows


def build_probed_soak(growth, verb=ProbeVerb.WRITE, *changed):
    """The latency through n2 grows by this factor during the hold. The objective is tight, so that this matters."""
    rng, ratios = Random(1), {"n1": build_drift(1.0, 1.0), "n2": build_drift(growth, 1.0)}
    windows = [
        window
        for at_s in range(END_S)
        for node in NODES
        for window in draw_windows(rng, 1, ratios[node](at_s), from_s=at_s, server=node, verb=verb)
    ]
    return replace(build_soak(*changed), probe=windows, objective=Objective(within_s=0.15, share=0.9))


@pytest.mark.parametrize(
    ("growth", "verdict", "code"),
    [
        (1.0, Verdict.PASS, None),
        (1.4, Verdict.PASS, "latency-drift-minor"),
        (1.84, Verdict.PASS, "latency-drift-undecided"),
        (4.0, Verdict.FAIL, "latency-drift"),
    ],
)
def test_verdict_follows_the_interval_of_the_drift(growth, verdict, code):
    result = evaluate_phase(build_probed_soak(growth))
    drift_codes = [finding.code for finding in result.findings if finding.code.startswith("latency-drift")]
    assert (result.verdict, drift_codes) == (verdict, [code] if code else [])
    _, ratio = (entry for entry in result.measurements if entry.name == "probe_write_drift_ratio")
    assert ratio.low < growth ** (2 / 3) < ratio.high


@pytest.mark.parametrize(("growth", "is_undecided"), [(1.84, True), (1.0, False)])
def test_undecided_drift_is_named_but_is_nothing_to_fix(growth, is_undecided):
    result = evaluate_phase(build_probed_soak(growth))
    assert any(text.startswith("latency drift not checked: ") for text in describe_soaks([result])) is is_undecided
    assert not any("may be above the limit" in fix.problem for fix in select_fixes([result]))


def test_reads_are_used_where_the_probe_does_not_write():
    assert evaluate_phase(build_probed_soak(4.0, ProbeVerb.GET)).bottleneck == "reads through n2"


def test_probe_replaces_readyz_and_notes_what_it_could_not_see():
    noisy = build_noisy_series("apiserver_readyz_s", "n1", build_drift(4.0, 0.05))
    result = evaluate_phase(build_probed_soak(1.0, ProbeVerb.WRITE, noisy))
    assert result.verdict is Verdict.PASS
    assert "soak-drift-resolution" in [finding.code for finding in result.findings]


def test_i4_probe_that_fell_silent_is_inconclusive():
    evidence = build_probed_soak(1.0)
    kept = [window for window in evidence.probe if window.server == "n1" or window.to_s < HELD.to_s - 50]
    result = evaluate_phase(replace(evidence, probe=kept))
    assert result.verdict is Verdict.UNKNOWN
    assert "the probe could not measure 312 of 1,100 writes to n2" in result.reasons[0]
    assert result.reasons[1].startswith("writes through n2: the probe has too few answers")


def test_curve_has_the_latency_by_seconds_into_the_soak():
    first, *_, last = (point for point in evaluate_phase(build_probed_soak(4.0)).curve if point.series == "n2")
    assert (first.load, last.load) == (7.5, 172.5)
    assert first.low_s < IDLE_S * 4 ** (7.5 / 180) < first.high_s
    assert last.low_s < IDLE_S * 4 ** (172.5 / 180) < last.high_s
