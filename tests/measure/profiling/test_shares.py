"""The real regression of kubelet 1.33 is found from functions' shares, and a healthy upgrade names nothing."""

from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from stressor.measure.profiling.diff import build_scale
from stressor.measure.profiling.model import KubeComponent
from stressor.measure.profiling.pprof import CpuProfile
from stressor.measure.profiling.render import NamedProfile, diff_profiles
from stressor.measure.profiling.shares import (
    AMPLE_SAMPLES,
    MIN_SAMPLES,
    GrowthStatus,
    estimate_visible_growth,
    find_growth,
    summarize_profile,
)
from tests.support.pprof_fixtures import draw_kubelet_shares, draw_shares, load_kubelet_shares, load_recorded_profile

GET_ALLOCATED_PODS = "k8s.io/kubernetes/pkg/kubelet.(*Kubelet).getAllocatedPods"
HEALTHY_PAIRS = [("1.32.3", "1.34.3"), ("1.34.3", "1.32.3"), ("1.33.4", "1.34.3"), ("1.33.4", "1.32.3")]
PERIOD_NS = 10**7
BASE = {"a.stats a.read": 300, "a.sync a.admit": 100, "a.sync a.start": 200, "a.pleg": 200, "a.evict": 200}


def summarize(stacks):
    """Each key is a stack, with spaces between its functions."""
    times = {tuple(stack.split()): count * PERIOD_NS for stack, count in stacks.items() if count}
    return summarize_profile(KubeComponent.KUBELET, CpuProfile(times, PERIOD_NS, None, None))


def list_grown(earlier, latest):
    growth = find_growth([summarize(stacks) for stacks in earlier], summarize(latest))
    assert growth.status is not GrowthStatus.UNKNOWN
    return [grown.function for grown in growth.functions]


@pytest.mark.parametrize("healthy", ["1.32.3", "1.34.3"])
def test_real_regression_is_named_with_the_shares_that_pprof_shows(healthy):
    growth = find_growth([load_kubelet_shares(healthy)], load_kubelet_shares("1.33.4"))
    (grown,) = growth.functions
    assert (growth.status, grown.function) == (GrowthStatus.GREW, GET_ALLOCATED_PODS)
    assert (grown.before, grown.after) == pytest.approx((0.0, 0.191), abs=0.003)
    assert grown.caller.endswith("HandlePodAdditions")
    assert any(name.endswith("UpdatePodFromAllocation") for name in growth.grown_names)


@pytest.mark.parametrize(("before", "after"), HEALTHY_PAIRS)
def test_healthy_upgrade_names_no_function(before, after):
    assert find_growth([load_kubelet_shares(before)], load_kubelet_shares(after)).status is GrowthStatus.NONE


@pytest.mark.parametrize(("before", "after"), HEALTHY_PAIRS)
def test_profile_diff_names_no_function_for_a_healthy_upgrade(before, after):
    old, new = (NamedProfile(version, load_recorded_profile(f"kubelet-{version}")) for version in (before, after))
    assert diff_profiles(old, new, build_scale(old.profile, new.profile)).verdict == "same"


@pytest.mark.parametrize(
    "rename",
    [
        lambda name: name.replace(".func1", ".func2"),
        lambda name: name.replace("github.com/google/cadvisor", "k8s.io/cadvisor/lib"),
        lambda name: f"{name}[go.shape.string]" if "/wait." in name or "/config." in name else name,
    ],
    ids=["closures", "moved module", "generics"],
)
def test_renamed_functions_of_a_real_profile_are_no_growth(rename):
    profile = load_recorded_profile("kubelet-1.34.3")
    renamed = Counter()
    for stack, spent_ns in profile.stacks.items():
        renamed[tuple(map(rename, stack))] += spent_ns
    assert renamed.keys() != profile.stacks.keys()
    latest = summarize_profile(KubeComponent.KUBELET, replace(profile, stacks=renamed))
    assert find_growth([load_kubelet_shares("1.34.3")], latest).status is GrowthStatus.NONE


@pytest.mark.parametrize(
    "change",
    [
        {"a.stats a.read": 0, "a.stats a.retry a.read": 300},
        {"a.stats a.read": 0, "a.loop a.stats a.read": 300},
        {"a.stats a.read": 0, "a.stats a.load": 300},
        {"a.pleg": 0, "a.pleg a.relist": 200},
        {"a.stats a.read": 0, "b.stats b.read": 300},
        {"a.sync a.admit": 0, "a.sync a.start": 0, "a.pleg": 0},
        {"runtime.gcBgMarkWorker runtime.gcDrain": 600, "runtime.mcall runtime.schedule": 200},
    ],
    ids=["wrapper", "outermost wrapper", "renamed leaf", "split", "renamed goroutine", "others fell", "collector"],
)
def test_the_same_work_is_no_growth(change):
    assert list_grown([BASE], BASE | change) == []


@pytest.mark.parametrize(
    ("change", "names"),
    [
        ({"a.sync a.admit a.copy runtime.mallocgc": 200}, ["a.copy"]),
        ({"a.sync a.admit": 400}, ["a.admit"]),
        ({"a.watch a.decode": 200}, ["a.watch"]),
        ({"a.sync a.admit a.copy": 3000}, ["a.copy"]),
        ({"a.sync a.admit a.copy": 200, "a.pleg": 0}, ["a.copy"]),
        ({"a.sync a.admit a.copy": 300, "a.pleg a.list": 200}, ["a.copy", "a.list"]),
    ],
    ids=["new", "slower", "new goroutine", "most of the profile", "beside a saving", "two"],
)
def test_added_work_is_named_by_its_own_function(change, names):
    assert list_grown([BASE], BASE | change) == names


def test_work_added_under_the_only_loop_is_found():
    assert list_grown([{"a.main": 1000}], {"a.main": 1000, "a.main a.copy": 300}) == ["a.copy"]


def test_growth_below_the_floor_is_ignored_however_many_samples():
    large = {stack: 100 * count for stack, count in BASE.items()}
    assert list_grown([large], large | {"a.pleg a.list": 6000}) == []
    assert list_grown([large], large | {"a.pleg a.list": 12000}) == ["a.list"]


def test_growth_within_the_variation_of_earlier_profiles_is_ignored():
    latest = BASE | {"a.evict": 550}
    assert list_grown([BASE] * 10, latest) == ["a.evict"]
    assert list_grown([BASE | {"a.evict": count} for count in (50, 100, 200, 350, 500) * 2], latest) == []


def test_earlier_profiles_with_the_regression_do_not_hide_it():
    regressed = BASE | {"a.pleg a.list": 200}
    assert list_grown([BASE] * 8 + [regressed] * 2, regressed) == ["a.list"]


def test_i4_too_few_samples_are_unknown_with_their_count():
    few = summarize({stack: count // 20 for stack, count in BASE.items()})
    for earlier, latest in (([summarize(BASE)], few), ([few], summarize(BASE))):
        growth = find_growth(earlier, latest)
        assert (growth.status, growth.samples) == (GrowthStatus.UNKNOWN, 50)
    assert find_growth([], summarize(BASE)).status is GrowthStatus.UNKNOWN
    assert find_growth([summarize(BASE)], summarize({"runtime.mcall": 900})).status is GrowthStatus.UNKNOWN


@pytest.mark.slow
@pytest.mark.parametrize("nights", [1, 10])
def test_short_profiles_find_the_regression_and_nothing_else(nights):
    random = Random(nights)
    healthy = [draw_kubelet_shares("1.32.3", 300, random) for _ in range(100)]
    found = false_alarms = 0
    for _ in range(100):
        latest, *earlier = random.sample(healthy, nights + 1)
        false_alarms += find_growth(earlier, latest).status is not GrowthStatus.NONE
        growth = find_growth(earlier, draw_kubelet_shares("1.33.4", 300, random))
        found += GET_ALLOCATED_PODS in growth.grown_names
    assert false_alarms == 0
    assert found >= 99


def draw_with_new_function(share, samples, random):
    """Add a goroutine of that share to a healthy kubelet that has `samples` without it."""
    profile = load_recorded_profile("kubelet-1.32.3")
    weights = {**profile.stacks, ("a.new",): sum(profile.stacks.values()) * share / (1 - share)}
    return draw_shares(replace(profile, stacks=weights), round(samples / (1 - share)), random)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("nights", "samples", "share"),
    [
        (10, MIN_SAMPLES, 0.16),
        *((1, n, estimate_visible_growth(n)) for n in (MIN_SAMPLES, 170, AMPLE_SAMPLES)),
    ],
)
def test_the_stated_growth_is_found_on_a_fast_node(nights, samples, share):
    random = Random(samples)
    healthy = [draw_kubelet_shares("1.32.3", samples, random) for _ in range(100)]
    found = 0
    for _ in range(200):
        growth = find_growth(random.sample(healthy, nights), draw_with_new_function(share, samples, random))
        found += "a.new" in growth.grown_names
    assert found >= 196
