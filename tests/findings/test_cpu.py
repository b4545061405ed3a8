"""Evaluating a CPU ramp, from evidence with a known answer."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import pytest

from stressor.core.evidence import PhaseEvidence, Series, StepEvidence
from stressor.findings import judge
from stressor.findings.cpu import DEFAULTS, cores
from stressor.model import Verdict
from stressor.workloads import cpu
from tests.findings.phases import GAP_S, HOLD_S, QUIET_S, phase, series, step

NODES = ("n1", "n2", "n3")


def loaded(index: int, workers: int, had: float = 1.0) -> StepEvidence:
    """Build a step that requests half a core per worker, and gets the given share of it."""
    cpu_s = 0.5 * workers * HOLD_S * had
    params = {"workers": workers, "load": "50%"}
    return step(index, NODES, params, {"cpu_time_s": cpu_s, "wall_s": HOLD_S})


def answers(signal: str, source: str, during_s: Sequence[float], after_s: float = 0.1) -> Series:
    """Build readings with 5 % noise: 0.1 s at baseline, `during_s` in the steps and `after_s` afterwards."""
    period_s = HOLD_S + GAP_S
    end_s = QUIET_S + len(during_s) * period_s
    found: dict[float, float | None] = {}
    for at in range(int(end_s + QUIET_S) + 1):
        index, into_s = divmod(at - QUIET_S, period_s)
        quiet_s = 0.1 if at < end_s else after_s
        loaded = 0 <= index < len(during_s) and into_s <= HOLD_S
        latency_s = during_s[int(index)] if loaded else quiet_s
        found[float(at)] = latency_s * (1 + 0.05 * (at * 7 % 3 - 1))
    return series(signal, source, found)


def ramp(*during_s: float, after_s: float = 0.1, had: float = 1.0) -> PhaseEvidence:
    """Build a ramp of 1, 2, 3 … workers per node, with equal latency at every API server."""
    steps = [loaded(index, index + 1, had) for index in range(len(during_s))]
    found = [answers("apiserver_readyz_s", node, during_s, after_s) for node in NODES]
    return phase("cpu", steps, found)


def figure(one: PhaseEvidence, name: str) -> float | None:
    (value,) = [found.value for found in judge(one).figures if found.name == name]
    return value


def test_a_knee_is_found_where_it_is() -> None:
    result = judge(ramp(0.1, 0.1, 0.26, 0.4))
    assert result.verdict is Verdict.PASS
    assert result.measured == "API 2.6 times slower at 1.5 busy cores per node"
    assert (result.binds, result.reasons) == ("CPU", ())
    (knee,) = [one for one in result.figures if one.name == "knee_cores"]
    assert (knee.value, knee.low, knee.high) == (1.5, 1.0, 1.5)
    (finding,) = result.findings
    assert finding.code == "cpu-knee-found"
    assert finding.text.endswith("take 2.6 times as long; 1 were sustained")
    assert "n1, n2, n3" in finding.advice


def test_a_flat_ramp_has_no_knee_up_to_its_highest_load() -> None:
    result = judge(ramp(0.1, 0.11, 0.1, 0.105))
    assert result.verdict is Verdict.PASS
    assert result.measured == "no knee up to 2 busy cores per node"
    assert result.findings == ()
    assert [one.name for one in result.figures if "knee" in one.name] == []


def test_the_lowest_knee_of_a_single_server_counts() -> None:
    """The median over all servers would show no knee."""
    one = ramp(0.1, 0.1, 0.1, 0.1)
    slow = answers("apiserver_readyz_s", "n2", (0.1, 0.3, 0.3, 0.3))
    later = answers("apiserver_readyz_s", "n3", (0.1, 0.1, 0.5, 0.5))
    found = {(each.signal, each.source): each for each in (slow, later)}
    result = judge(replace(one, series={**one.series, **found}))
    assert result.measured == "API 3.0 times slower at 1 busy cores per node"
    assert "requests to n2 take" in result.findings[0].text


def test_a_rise_that_nothing_confirms_is_inconclusive() -> None:
    result = judge(ramp(0.1, 0.1, 0.3))
    assert result.verdict is Verdict.UNKNOWN
    assert result.measured == "knee: inconclusive above 1 busy cores per node"
    (reason,) = result.reasons
    assert reason.startswith("1.5 busy cores per node: 3 times the baseline's latency")
    assert reason.endswith("nothing confirms it: repeat it, or go one step higher")


def test_a_void_step_is_told_and_does_not_count() -> None:
    one = ramp(0.1, 0.5, 0.1, 0.1)
    steps = list(one.steps)
    steps[1] = replace(steps[1], seen={"n1": 3, "n2": 3})
    result = judge(replace(one, steps=tuple(steps)))
    assert result.measured == "no knee up to 2 busy cores per node"
    assert result.reasons == ("step 1: n3: no guard saw the load",)
    assert result.confidence == "3 of 4 steps, 3 API servers"
    steps[3] = replace(steps[3], results=())
    result = judge(replace(one, steps=tuple(steps)))
    assert result.verdict is Verdict.UNKNOWN
    assert "no result from n1" in result.reasons[0]


def test_a_leader_that_moved_between_two_steps_voids_the_later_ones() -> None:
    one = ramp(0.1, 0.1, 0.1, 0.1)
    moved_s = QUIET_S + 3 * (HOLD_S + GAP_S) - GAP_S / 2
    times = one.series["apiserver_readyz_s", "n1"].at_s
    led = [
        series("etcd_is_leader", "n1", {at: float(at < moved_s) for at in times}),
        series("etcd_is_leader", "n3", {at: float(at >= moved_s) for at in times}),
        series("etcd_is_leader", "bystander", dict.fromkeys(times, 1.0)),
    ]
    found = {(each.signal, each.source): each for each in led}
    result = judge(replace(one, series={**one.series, **found}))
    assert result.measured == "knee: inconclusive above 1.5 busy cores per node"
    assert result.reasons == ("2 busy cores per node: the etcd leader is now n3",)


def test_load_that_was_starved_bears_witness_only_of_what_it_had() -> None:
    one = ramp(0.1, 0.1, 0.1, had=0.4)
    pressure = answers("psi_cpu_some_ratio", "n1", (0.8, 0.8, 0.8))
    busy = replace(one, series={**one.series, ("psi_cpu_some_ratio", "n1"): pressure})
    result = judge(busy)
    assert result.measured == "no knee up to 0.6 busy cores per node"
    assert [finding.severity for finding in result.findings] == [Verdict.UNKNOWN] * 3
    assert result.findings[2].code == "cpu-load-starved"
    assert result.findings[2].text.startswith("step 2: the load got 0.6 of the 1.5 requested cores")
    assert result.findings[2].text.endswith("80% of the time: other work used the rest")
    assert judge(one).findings[0].text.endswith("the cause is unknown")
    idle = answers("psi_cpu_some_ratio", "n1", (0.02, 0.02, 0.02))
    calm = judge(replace(one, series={**one.series, ("psi_cpu_some_ratio", "n1"): idle}))
    assert calm.findings[0].text.endswith("it was not other work: stress-ng itself fell short")


def test_an_api_that_stays_slow_makes_no_knee_of_the_load() -> None:
    result = judge(ramp(0.1, 0.1, 0.3, 0.3, after_s=0.3))
    assert result.verdict is Verdict.UNKNOWN
    assert len(result.reasons) == 3
    assert result.reasons[0].startswith("n1 still took 3.0 times its baseline latency after the load")
    assert figure(ramp(0.1, 0.1, 0.3, 0.3), "back_to_quiet_within_s") == pytest.approx(4.0)


def test_a_return_that_nobody_watched_is_unknown() -> None:
    result = judge(replace(ramp(0.1, 0.1, 0.1), after=None))
    assert result.verdict is Verdict.PASS
    (finding,) = result.findings
    assert finding.severity is Verdict.UNKNOWN
    assert finding.code == "api-recovery-unconfirmed"
    assert "no baseline or no cool-down" in finding.text


def test_answers_in_no_time_are_no_answers() -> None:
    one = ramp(0.1, 0.1, 0.1)
    none = {key: replace(o, values=(0.0,) * len(o.values)) for key, o in one.series.items()}
    result = judge(replace(one, series=none))
    assert result.verdict is Verdict.UNKNOWN
    assert "a latency is no positive number" in result.reasons[0]


def test_without_quiet_before_it_the_lowest_load_is_the_baseline() -> None:
    result = judge(replace(ramp(0.2, 0.2, 0.6, 0.6), before=None))
    assert result.measured == "API 3.0 times slower at 1.5 busy cores per node"


def test_nobody_asked_the_api() -> None:
    result = judge(phase("cpu", [loaded(0, 1), loaded(1, 2)]))
    assert (result.verdict, result.reasons) == (Verdict.UNKNOWN, ("API latency was not measured",))


def test_one_load_alone_is_asked_whether_it_was_there() -> None:
    """API latency is ignored, because nothing confirms a single step."""
    one = ramp(0.5)
    assert (judge(one).verdict, judge(one).measured) == (Verdict.PASS, "1 of 1 steps completed")
    again = replace(one, steps=(loaded(0, 1, had=0.2), loaded(1, 1)))
    assert judge(again).measured == "2 of 2 steps completed"
    (finding,) = judge(again).findings
    assert finding.text.startswith("step 0: the load got 0.1 of the 0.5 requested cores")


def test_the_servers_own_word_stands_apart_from_the_clients() -> None:
    one = ramp(0.1, 0.1, 0.1)
    own = [
        answers("apiserver_write_p99_s", node, (latency_s,) * 3)
        for node, latency_s in (("n1", 0.5), ("n2", 0.7), ("bystander", 9.0))
    ]
    result = judge(replace(one, series={**one.series, **{(o.signal, o.source): o for o in own}}))
    found = {one.name: one for one in result.figures}
    write = found["at 1.5 cores: apiserver_write_p99_s"]
    assert (write.value, write.source) == (0.7, "the API server of n2 itself")
    assert (write.n, write.expected) == (21, 20)
    assert found["at 1.5 cores: apiserver_readyz_p50_s"].source == "a client of n1"
    assert found["at 0 cores: apiserver_readyz_p50_s"].value == pytest.approx(0.1)


@pytest.mark.parametrize(
    ("change", "requested", "achieved"),
    [
        (lambda one: one, 1.0, 1.0),
        (lambda one: replace(one, params={}), 1.0, 1.0),
        (lambda one: replace(one, params={"workers": 4, "load": "25%"}), 1.0, 1.0),
        (lambda one: replace(one, results=one.results[:2]), 1.0, None),
        (lambda one: replace(one, results=()), 1.0, None),
    ],
)
def test_cores_are_workers_times_load(
    change: Callable[[StepEvidence], StepEvidence], asked: float, had: float | None
) -> None:
    found = cores(change(loaded(0, 2)))
    assert (found.asked, found.had) == (asked, had)


def test_what_a_phase_does_not_say_is_what_the_load_takes() -> None:
    assert DEFAULTS == cpu.DEFAULTS
