"""`compare` never passes the two runs that a confirmed regression names, with the same history."""

import os
import shutil
from dataclasses import replace
from functools import cache
from random import Random

import pytest
from hypothesis import HealthCheck, event, given, settings
from hypothesis import strategies as st

from stressor.base.model.outcomes import Verdict
from stressor.track.history.model import FillConditions, StoredProfile
from stressor.track.history.store import open_store
from stressor.track.regression.compare import compare_runs
from stressor.track.regression.overrides import DEFAULT_RULES
from stressor.track.regression.stored import judge_history
from tests.support.pprof_fixtures import draw_kubelet_shares
from tests.support.simulated_nights import CONDITIONS, KINDS, build_night, simulate_values
from tests.track.regression.nights import LEVELS, build_snapshot, change_phase, save_runs

EXAMPLES = int(os.environ.get("COMPARE_AGREES_EXAMPLES", "25"))
MAX_NIGHTS = 24
SNAPSHOT = build_snapshot({"usual": "4", "alike": "4", "larger": "8"})
SPANS = st.builds(lambda first, length: range(first, first + length), st.integers(1, 18), st.integers(1, 12))
METRICS, PHASES = st.sampled_from(sorted(LEVELS)), st.sampled_from(sorted(KINDS))
STEPS = st.tuples(SPANS, METRICS, st.sampled_from((2.0, 0.5, 1.12, 1.3, 0.8, 4.0, 0.0)))
INCIDENTS = st.one_of(
    st.tuples(SPANS, st.sampled_from(("lost", "absent")), METRICS),
    st.tuples(SPANS, st.sampled_from(("invalid", "left out")), PHASES),
    st.tuples(SPANS, st.just("maxPods"), st.sampled_from((120, 250))),
    st.tuples(SPANS, st.just("node"), st.sampled_from(("alike", "larger", "unknown"))),
    st.tuples(SPANS, st.just("kubelet"), st.sampled_from(("1.33.4", "1.34.3", "forbidden"))),
)


@cache
def draw_profile(release, seed):
    if release == "forbidden":
        return StoredProfile("kubelet", reason=release)
    return StoredProfile("kubelet", draw_kubelet_shares(release, 200, Random(seed)))


def build_eventful_night(day, values, steps, incidents, has_profiles):
    for span, name, factor in steps:
        if day in span:
            values[name] *= factor
    active = {kind: subject for span, kind, subject in incidents if day in span}
    if "lost" in active:
        values[active["lost"]] = None
    values.pop(active.get("absent"), None)
    run = change_phase(build_night(day, values), active.get("invalid"), invalid_reason="load was stopped")
    if has_profiles or "kubelet" in active:
        run = change_phase(run, "pod-fill", profiles=(draw_profile(active.get("kubelet", "1.32.3"), day),))
    fills = {"pod-fill": FillConditions(active.get("maxPods", 110), 3.0)}
    conditions = replace(CONDITIONS, fills=fills, nodes=dict.fromkeys(KINDS, (active.get("node", "usual"),)))
    phases = tuple(phase for phase in run.phases if phase.phase != active.get("left out"))
    return replace(run, phases=phases, conditions=conditions, config_snapshot=SNAPSHOT)


@st.composite
def histories(draw):
    seed, count = draw(st.integers(0, 999)), MAX_NIGHTS - draw(st.integers(0, MAX_NIGHTS - 4))
    nights = simulate_values(seed, count, noise_scale=draw(st.sampled_from((0.15, 0.0, 1.0, 1.5))))
    steps, incidents = draw(st.lists(STEPS, min_size=1, max_size=6)), draw(st.lists(INCIDENTS, max_size=5))
    has_profiles = draw(st.integers(0, 4)) == 4
    return [build_eventful_night(day, values, steps, incidents, has_profiles) for day, values in enumerate(nights)]


@pytest.mark.slow
@pytest.mark.timeout(max(120, EXAMPLES))
@settings(max_examples=EXAMPLES, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(nights=histories())
def test_compare_never_passes_the_runs_of_a_confirmed_regression(empty_store, nights):
    with open_store(str(shutil.copy(empty_store, empty_store.with_name("example.db")))) as store:
        runs = save_runs(store, nights)
        verdict = judge_history(store, runs[-1], DEFAULT_RULES, is_whole=True)
        confirmed = [regression for regression in verdict.regressions if regression.was_confirmed]
        event("confirmed regressions", len(confirmed))
        for regression in confirmed:
            before, after = (store.get_run(runs[day].run) for day in (regression.last_before, regression.first_after))
            comparison = compare_runs(store, before, after)
            event("verdict of compare", comparison.verdict.value)
            assert comparison.verdict is not Verdict.PASS
