"""How gates and margins react to fsyncs that the real reader gets from etcd's histogram."""

import math
import random

import pytest

from stressor.base.model.signals import Trip, TripLimit
from stressor.engine.controller.capacity.evidence import record_margins
from stressor.engine.controller.capacity.step_state import SearchState
from stressor.engine.controller.gate_margin import build_margin_monitors
from stressor.engine.controller.thresholds import apply_sample, build_monitors, detect_breach
from stressor.engine.signals.etcd import FSYNC_SIGNALS
from stressor.engine.signals.sampler import EtcdReader
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.workloads.base.spec import build_safety_gates

P99 = "etcd_wal_fsync_p99_s"
METRIC = "etcd_disk_wal_fsync_duration_seconds"
SOURCES = {spec.name: ("cp",) for spec in FSYNC_SIGNALS}
PERIODS_S = {spec.name: spec.period_s for spec in FSYNC_SIGNALS}
FAST = [0.005] * 12


class Member:
    """An etcd member that is scraped every second. `margin_s` and `breach_s` are the first second with each."""

    def __init__(self, idle_p99_s=0.008):
        self.idle = {(P99, "cp"): (idle_p99_s,)}
        self.fsyncs_s = []
        self.at_s = 0.0
        self.breach_s = None
        self.reader = EtcdReader("cp", self.render_metrics, 0.5)
        self.reader.read(self.at_s)
        self.monitors = build_monitors(build_safety_gates(1.0), SOURCES, PERIODS_S, self.at_s)
        self.start_trial()

    def start_trial(self):
        plan = make_plan(sources=SOURCES, periods_s=PERIODS_S, limits=(TripLimit(Trip.ETCD_FSYNC, 0.5, 30.0),))
        margins = build_margin_monitors(plan, make_step(hold_s=120.0), self.monitors, self.idle)
        self.search = SearchState(margins=margins)
        self.margin_s = None

    def render_metrics(self, _deadline_s):
        count = len(self.fsyncs_s)
        lines = []
        for exponent in range(14):
            edge_s = 2**exponent / 1000
            lines.append(f'{METRIC}_bucket{{le="{edge_s}"}} {sum(took_s <= edge_s for took_s in self.fsyncs_s)}')
        lines.append(f'{METRIC}_bucket{{le="+Inf"}} {count}')
        lines += [f"{METRIC}_sum {sum(self.fsyncs_s)}", f"{METRIC}_count {count}", "process_start_time_seconds 1", ""]
        return "\n".join(lines).encode()

    def run_seconds(self, seconds):
        """Each second is a list of fsync times."""
        for fsyncs_s in seconds:
            self.fsyncs_s += fsyncs_s
            self.at_s += 1
            for sample in self.reader.read(self.at_s):
                self.monitors = [apply_sample(monitor, sample) for monitor in self.monitors]
                self.search = record_margins(self.search, sample)
            if self.margin_s is None and self.search.near_gate:
                self.margin_s = self.at_s
            if self.breach_s is None and any(detect_breach(monitor, self.at_s) for monitor in self.monitors):
                self.breach_s = self.at_s
        return self


@pytest.mark.parametrize("seed", [2, 3, 4])
@pytest.mark.slow
def test_disk_with_a_p99_just_over_a_bucket_edge_reaches_no_margin(seed):
    """The mean is 43 ms and the p99 67 ms. The halfway mark, 96 ms, lies in the same bucket."""
    rng = random.Random(seed)
    member = Member(idle_p99_s=0.064)
    for _ in range(200):
        member.run_seconds([[], [rng.lognormvariate(math.log(0.043) - 0.02, 0.2) for _ in range(24)]])
    assert (member.margin_s, member.breach_s) == (None, None)


@pytest.mark.parametrize("earlier_per_s", [1, 12, 500])
def test_sustained_200_ms_fsyncs_end_the_trial_after_5_s_and_the_run_after_10_s(earlier_per_s):
    member = Member().run_seconds([[0.005] * earlier_per_s] * 19)
    member.run_seconds([[*FAST, 0.2]] + [[0.2] * 5] * 12)
    assert (member.margin_s, member.breach_s) == (25, 30)
    assert not member.search.is_near_gate_transient


def test_sustained_fsyncs_past_halfway_end_the_trial_although_their_bucket_cannot_show_it():
    member = Member().run_seconds([[0.1] * 10] * 15)
    assert (member.margin_s, member.breach_s, member.search.near_signal) == (6, None, P99)


@pytest.mark.parametrize("fast_count", [0, 12, 500])
def test_one_fsync_over_the_limit_stops_the_run_at_once(fast_count):
    assert Member().run_seconds([FAST, [0.001] * fast_count + [0.6]]).breach_s == 2


@pytest.mark.parametrize("idle_p99_s", [0.008, 0.032, 0.128])
def test_one_fsync_halfway_to_the_limit_ends_only_its_own_trial(idle_p99_s):
    member = Member(idle_p99_s).run_seconds([FAST, [*FAST, 0.26]])
    assert (member.margin_s, member.search.is_near_gate_transient) == (2, True)
    member.start_trial()
    member.run_seconds([FAST] * 15)
    assert (member.margin_s, member.breach_s) == (None, None)


@pytest.mark.parametrize(
    "seconds",
    [
        pytest.param([[*FAST, 0.13], [*FAST, 0.24]] + [FAST] * 15, id="busy"),
        pytest.param([[0.2], [], [], [], []] * 2 + [[0.005], []] * 30, id="quiet"),
    ],
)
def test_two_fsyncs_below_halfway_to_the_limit_end_nothing(seconds):
    member = Member().run_seconds(seconds)
    assert (member.margin_s, member.breach_s) == (None, None)


@pytest.mark.parametrize("later", [[[0.2]] * 5, [FAST, [0.3]] * 2])
def test_sustained_margin_replaces_a_transient_one(later):
    member = Member().run_seconds([[0.3]])
    assert member.search.is_near_gate_transient
    assert not member.run_seconds(later).search.is_near_gate_transient


def test_transient_margin_does_not_replace_a_sustained_one():
    member = Member().run_seconds([[0.2]] * 6 + [FAST, [0.3]])
    assert (member.margin_s, member.search.is_near_gate_transient) == (6, False)
