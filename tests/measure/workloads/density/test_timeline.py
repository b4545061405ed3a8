"""Timing pods from watch events, and noticing when the events are late."""

from dataclasses import replace

import pytest

from stressor.access.kube.model import PodFacts, PodTimes
from stressor.measure.workloads.base.startup_timeline import PodTiming, StartupTimeline


def build_pod(uid, stage="created", created_unix_s=100.0):
    scheduled, running = stage != "created", stage == "running"
    times = PodTimes(
        created_unix_s, None, 101.0 if stage in ("sandbox", "running") else None, 102.0 if running else None
    )
    state = "running" if running else ""
    return PodFacts("n", uid, uid, "r", "0", "job", "n1" if scheduled else "", "", state, times=times)


def watch_pod(timeline, uid, created_unix_s=100.0, **times_s):
    for stage, at_s in times_s.items():
        timeline.add_event(at_s, build_pod(uid, stage, created_unix_s))


def list_reliable(timeline):
    return [timing.is_reliable for timing in timeline.list_timings("job", 3)]


def test_each_stage_is_timed_by_its_first_event():
    timeline = StartupTimeline()
    watch_pod(timeline, "a", created=1.0, scheduled=1.04, sandbox=1.9, running=2.5)
    watch_pod(timeline, "a", running=9.0, sandbox=9.5)
    watch_pod(timeline, "old-kubelet", created=1.0, scheduled=1.04, running=2.5)
    assert timeline.list_timings("job", 3) == [PodTiming(1.0, 1.04, 1.9, 2.5), PodTiming(1.0, 1.04, None, 2.5)]


@pytest.mark.parametrize(("polled_s", "expected"), [(2.45, [True, True, True]), (2.2, [False, False, True])])
def test_i4_event_that_a_poll_overtook_is_unknown_with_those_behind_it(polled_s, expected):
    timeline = StartupTimeline()
    for uid, running_s in (("late", 2.5), ("behind", 2.51), ("after", 3.0)):
        watch_pod(timeline, uid, created=1.0, scheduled=1.04, running=running_s)
    timeline.add_poll(polled_s, [build_pod("late", "running")])
    assert list_reliable(timeline) == expected


def test_i4_event_long_after_its_api_timestamp_is_unknown():
    timeline = StartupTimeline()
    watch_pod(timeline, "a", 100.0, created=1.0, running=2.0)
    watch_pod(timeline, "b", 104.0, created=5.9, running=6.2)
    watch_pod(timeline, "c", 110.0, created=13.0, running=14.0)
    assert list_reliable(timeline) == [True, True, False]


def test_i4_buffered_and_lost_events_are_unknown():
    timeline = StartupTimeline()
    watch_pod(timeline, "buffered", created=1.0, scheduled=1.0, running=1.001)
    watch_pod(timeline, "cut", created=1.0, scheduled=1.04)
    timeline.add_poll(3.0, [build_pod("cut", "running"), build_pod("missed")])
    assert list_reliable(timeline) == [False] * 3


def test_pod_that_found_the_node_full_counts_as_not_started():
    timeline = StartupTimeline()
    watch_pod(timeline, "a", created=1.0, scheduled=1.1, running=2.0)
    timeline.add_event(1.0, replace(build_pod("waited"), reason="Unschedulable"))
    watch_pod(timeline, "waited", scheduled=4.0, running=5.0)
    assert timeline.count_pods_not_started("job", 3) == 2


@pytest.mark.parametrize(("expected", "timed"), [(1, 1), (2, 2)], ids=["surplus", "needed"])
def test_deleted_pod_is_timed_only_if_its_job_needed_it(expected, timed):
    timeline = StartupTimeline()
    watch_pod(timeline, "a", created=1.0, scheduled=1.1, running=2.0)
    timeline.add_event(1.0, build_pod("b"))
    timeline.add_event(1.2, replace(build_pod("b"), deleting=True))
    timeline.add_poll(1.3, [build_pod("b")])
    assert len(timeline.list_timings("job", expected)) == timed
