"""When and how often the controller kills over a new SSH connection."""

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import HostProof, HostState
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import Stage
from stressor.engine.controller.stop import ABORT_BUDGET_S, CLEANING_LIMIT_S, SSH_KILL_RETRY_S
from stressor.lab.simulation.scenarios import HOSTS, make_plan
from tests.support.controller_scenario import ControllerScenario

MANY = (*HOSTS, *(f"w{n}" for n in range(197)))


def answer_ssh_kill(scenario: ControllerScenario, host: str, state: HostState) -> ControllerScenario:
    return scenario.send_events(
        ev.HostProven(scenario.at_s, HostProof(host, state, took_s=0.0), over_new_connection=True)
    )


def report_survivors_during_cleanup() -> ControllerScenario:
    scenario = ControllerScenario().advance_to_loading().request_stop().report_proofs()
    assert scenario.is_at(Stage.CLEANING)
    return scenario.report_proofs("n1", state=HostState.SURVIVORS)


def test_i5_survivors_during_cleanup_get_an_ssh_kill_before_the_end() -> None:
    scenario = report_survivors_during_cleanup()
    assert scenario.last_effects == (fx.KillOverSsh("n1"),)
    assert scenario.report_cleaned().tick().exit_code is None
    assert answer_ssh_kill(scenario, "n1", HostState.STOPPED).exit_code == ExitCode.INTERRUPTED


def test_i5_survivors_of_the_last_ssh_kill_are_not_proven_dead() -> None:
    scenario = answer_ssh_kill(report_survivors_during_cleanup().report_cleaned(), "n1", HostState.SURVIVORS)
    assert (scenario.exit_code, scenario.count_effects(fx.KillOverSsh)) == (ExitCode.NOT_PROVEN_DEAD, 1)
    assert fx.Disarm() not in scenario.effects


def test_unanswered_last_ssh_kill_does_not_block_the_end() -> None:
    scenario = report_survivors_during_cleanup().report_cleaned().tick(CLEANING_LIMIT_S + 1)
    assert scenario.exit_code == ExitCode.NOT_PROVEN_DEAD


def test_survivors_after_a_proof_trigger_a_new_ssh_kill() -> None:
    scenario = ControllerScenario().advance_to_loading().request_stop().report_proofs("cp").tick(1.0)
    answer_ssh_kill(scenario, "n1", HostState.STOPPED).tick()
    assert scenario.report_proofs("n1", state=HostState.SURVIVORS).last_effects == (fx.KillOverSsh("n1"),)


def test_ssh_kills_of_many_hosts_do_not_pile_up() -> None:
    scenario = ControllerScenario(make_plan(guarded=MANY)).advance_to_loading().request_stop().tick(1.0)
    assert scenario.count_effects(fx.KillOverSsh) == len(MANY)
    assert scenario.tick(SSH_KILL_RETRY_S + 1).last_effects == ()
    assert answer_ssh_kill(scenario, "n1", HostState.UNREACHABLE).last_effects == (fx.KillOverSsh("n1"),)
    assert scenario.tick(ABORT_BUDGET_S).report_cleaned().exit_code == ExitCode.NOT_PROVEN_DEAD
