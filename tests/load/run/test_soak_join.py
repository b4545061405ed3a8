"""What a resumed soak may excuse, and what its joined result must keep. The runs are imitated."""

from dataclasses import replace

import pytest

from stressor.access.state.lookup import find_journal
from stressor.base.common.soak_results import EventKind, TimelineEvent
from stressor.base.model.outcomes import StopReason, Verdict
from stressor.base.model.signals import HEALTH_GATE, Breach
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.journal.reader import read_journal
from stressor.measure.report.results.phases import list_resumable_parts
from stressor.measure.soak.events import MAX_TIMELINE_EVENTS
from stressor.measure.soak.join import join_parts
from tests.support.journals import build_event_item
from tests.support.soak_parts import CUT, START_S, ImitatedSoak

CONTROL_PLANE, WORKER = "n1", "n2"
STOP_S = 70
OPERATOR = fx.StopLoad(StopReason.OPERATOR, "Ctrl-C")
LATE_NOTICED_CUT = fx.StopLoad(
    StopReason.GUARD_LOST, "no answer", silent_hosts=(CONTROL_PLANE, WORKER), last_contact_s=START_S + 12
)


@pytest.fixture
def soak(tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    return ImitatedSoak(tmp_path)


@pytest.fixture
def part(soak):
    soak.run(soak_for="3m", end=CUT, after_s=30)
    journal = read_journal(find_journal("r1"))
    return list_resumable_parts(journal)[0]


@pytest.mark.parametrize(
    ("silent", "disconnected", "answering", "failing", "exit_code"),
    [
        pytest.param([CONTROL_PLANE], [], [WORKER], range(52, 60), 6, id="control plane froze after misses"),
        pytest.param([CONTROL_PLANE], [], [WORKER], range(55, 60), 6, id="the only API server froze"),
        pytest.param([], [CONTROL_PLANE], [WORKER], (), 0, id="control plane's connection reset"),
        pytest.param([WORKER], [], [CONTROL_PLANE], range(55, 60), 6, id="writes failed with a worker"),
        pytest.param([WORKER], [], [CONTROL_PLANE], (), 0, id="worker cut off"),
        pytest.param([CONTROL_PLANE, WORKER], [], [WORKER], range(55, 60), 0, id="operator cut off briefly"),
        pytest.param([], [CONTROL_PLANE], [], (), 0, id="operator's connections reset"),
    ],
)
def test_i11_outage_is_excused_only_by_lost_contact(soak, silent, disconnected, answering, failing, exit_code):
    stop = fx.StopLoad(StopReason.GUARD_LOST, "no answer")
    if silent:
        stop = replace(stop, silent_hosts=tuple(silent), last_contact_s=STOP_S - 5)
    events = [ev.GuardLost(STOP_S, host, "closed") for host in disconnected]
    events += [ev.GuardAcknowledged(STOP_S + 0.1, host, "kill", 0.1) for host in answering]
    soak.run(soak_for="3m", end=stop, after_s=60, failing=failing, extra=map(build_event_item, events))
    assert soak.run("r1").exit_code == exit_code


@pytest.mark.parametrize("reason", [StopReason.THRESHOLD, StopReason.STALE])
@pytest.mark.parametrize(("silent", "verdict"), [((WORKER,), Verdict.FAIL), ((CONTROL_PLANE, WORKER), Verdict.PASS)])
def test_failed_health_check_is_excused_only_if_every_host_was_silent(soak, reason, silent, verdict):
    breach = Breach(STOP_S, HEALTH_GATE, "shop", 0.0, STOP_S - 5, stale=reason is StopReason.STALE)
    stop = fx.StopLoad(reason, "shop failed", breach, silent_hosts=silent, last_contact_s=STOP_S - 5)
    soak.run(soak_for="3m", end=stop, after_s=60)
    assert soak.run("r1").verdict is verdict


def test_i12_part_without_the_probe_narrows_the_joined_headline(part):
    without_probe = replace(part, result=replace(part.result, requests=None))
    assert "API latency not judged" in join_parts([without_probe, part]).measured
    assert join_parts([part, part]).measured.endswith("in 2 parts, node sizes unknown")


def test_joined_events_are_limited_and_keep_those_that_count(part):
    context = tuple(TimelineEvent(at_s, EventKind.EVICTION, WORKER, "evicted", True) for at_s in range(100))
    counted = TimelineEvent(500, EventKind.EVICTION, CONTROL_PLANE, "evicted", False)
    parts = [replace(part, result=replace(part.result, events=events)) for events in (context, context, (counted,))]
    events = join_parts(parts).events
    assert (len(events), events[-1]) == (MAX_TIMELINE_EVENTS, counted)


@pytest.mark.parametrize(("host", "boot_id"), [(WORKER, "second"), (CONTROL_PLANE, "second"), (WORKER, "-")])
def test_i11_lost_host_that_rebooted_is_named_once_and_cannot_pass(soak, host, boot_id):
    soak.run(soak_for="3m", overrides=("soak.placement={nodes: [n2]}",), end=CUT, after_s=30)
    soak.boot_ids[host] = boot_id
    soak.run("r1", end=fx.StopLoad(StopReason.TERMINATED, "SIGTERM"), after_s=30)
    report = soak.run("r2")
    assert report.exit_code == 6
    (reason,) = [reason for reason in report.phases[0].reasons if "rebooted" in reason]
    assert reason.startswith(f"run r1: {host} lost contact")


def test_reboot_after_an_orderly_stop_passes(soak):
    soak.run(soak_for="3m", end=fx.StopLoad(StopReason.TERMINATED, "SIGTERM"), after_s=60)
    soak.boot_ids[CONTROL_PLANE] = "second"
    assert soak.run("r1").exit_code == 0


def test_advice_after_a_bare_resume_has_the_inherited_options(soak):
    soak.run(soak_for="3m", overrides=("soak.params.workers=2",), phases="soak", end=CUT, after_s=60)
    commands = [finding.command for finding in soak.run("r1").phases[0].findings]
    assert "stressor run soak --phases soak --for 6h --set soak.params.workers=2" in commands


@pytest.mark.parametrize(
    ("end", "failing", "verdict"),
    [
        pytest.param(OPERATOR, range(5, 17), Verdict.FAIL, id="outage"),
        pytest.param(OPERATOR, range(5, 10), Verdict.PASS, id="too short for an outage"),
        pytest.param(CUT, range(5, 17), Verdict.FAIL, id="outage before a cut"),
        pytest.param(LATE_NOTICED_CUT, range(12, 30), Verdict.PASS, id="timeouts after the last contact"),
    ],
)
def test_i12_outage_in_the_warm_up_of_a_stopped_part_stays_in_the_verdict(soak, end, failing, verdict):
    soak.run(soak_for="1m", overrides=("soak.warm_up=40s",), end=end, after_s=30, failing=failing)
    (phase,) = soak.run("r1").phases
    assert phase.verdict is verdict, phase.reasons


def test_i12_part_that_is_too_short_to_judge_keeps_its_misses(soak):
    soak.run(soak_for="1m", end=OPERATOR, after_s=8, failing=range(2, 7))
    assert soak.run("r1").exit_code == 7
