"""The controller transfers etcd leadership between steps and restores it afterwards."""

import pytest

from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller.leader_transfer import LEADER_CHANGES_SIGNAL, LEADER_SETTLE_S, TRANSFER_TIMEOUT_S
from stressor.controller.state import Stage
from stressor.errors import ExitCode
from stressor.lab.simulation.scenarios import FSYNC_GATE, NODES, make_plan, make_step
from stressor.model import Comparison, Gate, HostState, Plan
from tests.support.controller_scenario import ControllerScenario

CHANGE = Gate(LEADER_CHANGES_SIGNAL, Comparison.ABOVE, 1.0, window_s=300.0)
MEMBERS = ("cp", "n1", "n2")


def build_leader_plan(*leaders: str, phases: str = "") -> Plan:
    """One step per leader, all in one phase unless `phases` gives each a letter."""
    return make_plan(
        *(
            make_step(i, leader=leader, gates=(FSYNC_GATE, CHANGE), phase=(phases or "p" * 9)[i])
            for i, leader in enumerate(leaders)
        ),
        members=MEMBERS,
        sources={"fsync_p99_s": ("cp",), LEADER_CHANGES_SIGNAL: (*MEMBERS, "far")},
        periods_s={"fsync_p99_s": 1.0, LEADER_CHANGES_SIGNAL: 1.0},
    )


def report_transfer(
    scenario: ControllerScenario, previous: str | None, current: str | None, problem: str = ""
) -> ControllerScenario:
    """Deliver the result of the last requested transfer."""
    to = list_transfers(scenario)[-1]
    return scenario.send_events(ev.LeaderMoved(scenario.at_s, to, previous, current, problem))


def list_transfers(scenario: ControllerScenario) -> list[str]:
    return [effect.to for effect in scenario.effects if isinstance(effect, fx.MoveLeader)]


def count_starts(scenario: ControllerScenario) -> int:
    return scenario.count_effects(fx.StartLoad)


def run_healthy(scenario: ControllerScenario, span_s: float) -> ControllerScenario:
    """Advance with healthy samples and no leader change."""
    return scenario.run_healthy(span_s, fsync_s=0.0)


def complete_step(scenario: ControllerScenario) -> ControllerScenario:
    """Run the step that has just started, up to its proof."""
    index = scenario.state.step_index
    scenario.report_created(index).report_load_seen().report_finished(index=index).report_proofs()
    return run_healthy(scenario, 2.5)


def start_story(plan: Plan) -> ControllerScenario:
    return run_healthy(ControllerScenario(plan).arm_guards(), 2.25)


def test_load_starts_after_the_new_leader_has_settled() -> None:
    scenario = start_story(build_leader_plan("n1"))
    assert (list_transfers(scenario), scenario.stage, count_starts(scenario)) == (["n1"], Stage.MOVING, 0)
    run_healthy(scenario, 3.0)
    assert count_starts(scenario) == 0
    run_healthy(report_transfer(scenario, "cp", "n1"), LEADER_SETTLE_S - 0.25)
    assert count_starts(scenario) == 0
    assert count_starts(run_healthy(scenario, 0.5)) == 1


def test_transfer_waits_for_proof_and_leader_is_restored_at_the_end() -> None:
    scenario = start_story(build_leader_plan("n1", "n2"))
    run_healthy(report_transfer(scenario, "cp", "n1"), LEADER_SETTLE_S)
    scenario.report_created().report_load_seen()
    assert list_transfers(run_healthy(scenario, 5.0).report_finished()) == ["n1"], "not before its death is proven"
    assert list_transfers(run_healthy(scenario.report_proofs(), 2.5)) == ["n1", "n2"]
    complete_step(run_healthy(report_transfer(scenario, "n1", "n2"), LEADER_SETTLE_S))
    assert (list_transfers(scenario), scenario.stage) == (["n1", "n2", "cp"], Stage.MOVING)
    run_healthy(report_transfer(scenario, "n2", "cp"), LEADER_SETTLE_S)
    assert scenario.is_at(Stage.CLEANING)
    assert scenario.report_cleaned().exit_code == ExitCode.PASS
    assert get_summary(scenario).endswith("pass; etcd leader is cp, as before")


def get_summary(scenario: ControllerScenario) -> str:
    (text,) = [effect.summary for effect in scenario.effects if isinstance(effect, fx.Finish)]
    return text


def test_failed_restore_is_reported_and_inconclusive() -> None:
    scenario = start_story(build_leader_plan("n1"))
    complete_step(run_healthy(report_transfer(scenario, "cp", "n1"), LEADER_SETTLE_S))
    report_transfer(scenario, "n1", "n1", "refused")
    assert run_healthy(scenario, 1.0).report_cleaned().exit_code == ExitCode.INCONCLUSIVE
    assert list_transfers(scenario) == ["n1", "cp"], "once"
    assert get_summary(scenario).endswith("; etcd leader is now n1 (cp was leader before this run)")


def test_leader_is_restored_before_an_unrelated_phase() -> None:
    scenario = start_story(build_leader_plan("n1", "", phases="ab"))
    complete_step(run_healthy(report_transfer(scenario, "cp", "n1"), LEADER_SETTLE_S))
    assert (list_transfers(scenario), count_starts(scenario)) == (["n1", "cp"], 1)
    run_healthy(report_transfer(scenario, "n1", "cp"), LEADER_SETTLE_S)
    assert count_starts(scenario) == 2


@pytest.mark.parametrize("silent", [True, False])
def test_refused_or_unconfirmed_transfer_skips_the_phase(silent: bool) -> None:
    scenario = start_story(build_leader_plan("n1", "n2", "", phases="aab"))
    if silent:
        run_healthy(scenario, TRANSFER_TIMEOUT_S + 0.5)
    else:
        report_transfer(scenario, "cp", "cp", "bad leader transferee")
    (skipped,) = [effect for effect in scenario.effects if isinstance(effect, fx.SkipPhase)]
    reason = f"no transfer result within {TRANSFER_TIMEOUT_S:.0f} s" if silent else "bad leader transferee"
    assert (skipped.phase, skipped.reason) == ("a", f"etcd leader transfer to n1 failed: {reason}")
    assert count_starts(scenario) == 0
    complete_step(run_healthy(scenario, 2.5))
    assert [effect.step.index for effect in scenario.effects if isinstance(effect, fx.StartLoad)] == [2]
    assert scenario.report_cleaned().exit_code == ExitCode.INCONCLUSIVE


def test_run_is_refused_if_no_phase_could_start() -> None:
    scenario = start_story(build_leader_plan("n1", "n2"))
    run_healthy(report_transfer(scenario, "cp", "cp", "refused"), 2.5)
    assert (scenario.exit_code, count_starts(scenario)) == (ExitCode.REFUSED, 0)
    assert get_summary(scenario).startswith("nothing was started: no phase could start; etcd leader is cp")


def test_dropped_first_start_after_a_skipped_phase_is_a_refusal() -> None:
    scenario = start_story(build_leader_plan("n1", "", phases="ab"))
    run_healthy(report_transfer(scenario, "cp", "cp", "refused"), 2.5)
    assert count_starts(scenario) == 1
    scenario.send_events(ev.StartDropped(scenario.at_s, 1, "no thread", 0))
    assert (scenario.exit_code, scenario.count_effects(fx.StopLoad)) == (ExitCode.REFUSED, 0)


def test_requested_leader_change_is_no_breach_but_others_are() -> None:
    """Twice within five minutes, where the gate allows one."""
    scenario = start_story(build_leader_plan("n1", "n2"))
    for previous, current in (("cp", "n1"), ("n1", "n2")):
        for member in MEMBERS:
            scenario.send_sample(1.0, LEADER_CHANGES_SIGNAL, member)
        complete_step(run_healthy(report_transfer(scenario, previous, current), LEADER_SETTLE_S))
    assert scenario.state.stop is None
    scenario = start_story(build_leader_plan("n1", "n2"))
    for _ in range(3):
        scenario.send_sample(1.0, LEADER_CHANGES_SIGNAL, "n1")
    assert scenario.state.stop is not None
    scenario = (
        start_story(build_leader_plan("n1", "n2"))
        .send_sample(1.0, LEADER_CHANGES_SIGNAL, "far")
        .send_sample(1.0, LEADER_CHANGES_SIGNAL, "far")
    )
    assert scenario.state.stop is not None, "a bystander's leader changes are never discounted"


def test_no_change_is_discounted_without_a_transfer_or_under_load() -> None:
    scenario = start_story(build_leader_plan("cp", "cp"))
    report_transfer(scenario, "cp", "cp")
    assert scenario.state.leader_state.expecting_change == frozenset()
    scenario = start_story(build_leader_plan("n1"))
    run_healthy(report_transfer(scenario, "cp", "n1"), LEADER_SETTLE_S)
    assert (scenario.stage, scenario.state.leader_state.expecting_change) == (Stage.STARTING, frozenset())


@pytest.mark.parametrize(("previous", "problem"), [("n1", ""), (None, "they do not agree"), ("cp", "no")])
def test_unrequested_change_counts_if_the_transfer_moved_nothing(previous: str | None, problem: str) -> None:
    """The change happened between the request and the leader query."""
    scenario = start_story(build_leader_plan("n1", "n2"))
    scenario.send_sample(1.0, LEADER_CHANGES_SIGNAL, "cp").send_sample(1.0, LEADER_CHANGES_SIGNAL, "cp")
    assert scenario.is_at(Stage.MOVING)
    report_transfer(scenario, previous, previous, problem).tick()
    assert "etcd_leader_changes_count at cp is 2" in get_summary(scenario)


def test_abort_transfers_nothing_and_reports_the_leader() -> None:
    scenario = start_story(build_leader_plan("n1", "n2"))
    run_healthy(report_transfer(scenario, "cp", "n1"), LEADER_SETTLE_S)
    scenario.report_created().report_load_seen().request_stop().report_proofs().report_cleaned()
    assert (scenario.exit_code, list_transfers(scenario)) == (ExitCode.INTERRUPTED, ["n1"])
    assert get_summary(scenario).endswith("by hand; etcd leader is now n1 (cp was leader before this run)")


def test_abort_does_not_wait_for_a_transfer() -> None:
    scenario = start_story(build_leader_plan("n1", "n2"))
    assert scenario.request_stop().exit_code == ExitCode.INTERRUPTED
    assert get_summary(scenario) == "nothing was started: by hand; etcd leader may now be n1"
    assert report_transfer(scenario, "cp", "n1").last_effects == ()


def test_result_of_another_transfer_is_ignored() -> None:
    scenario = start_story(build_leader_plan("n1"))
    scenario.send_events(ev.LeaderMoved(scenario.at_s, "n2", "cp", "n2"))
    assert run_healthy(scenario, LEADER_SETTLE_S + 1.0).is_at(Stage.MOVING)


def test_load_found_during_a_transfer_stops_the_run() -> None:
    scenario = start_story(build_leader_plan("n1", "n2"))
    complete_step(run_healthy(report_transfer(scenario, "cp", "n1"), LEADER_SETTLE_S))
    assert scenario.is_at(Stage.MOVING)
    assert scenario.report_proofs(NODES[0], state=HostState.SURVIVORS).is_at(Stage.ABORTING)
