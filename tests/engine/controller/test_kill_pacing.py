"""When many guards are slow to prove a kill, which hosts get a new SSH connection, and when."""

from stressor.base.model.outcomes import HostProof, HostState, StopReason, Survivor
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.stop import MAX_UNHURRIED_SSH_KILLS, PROOF_AFTER_S, SSH_KILL_RETRY_S
from stressor.lab.simulation.scenarios import HOSTS, NODES, make_plan
from tests.support.controller_scenario import ControllerScenario

IDLE = tuple(f"idle{number}" for number in range(20))


def stop_without_proofs(silent=()):
    run = ControllerScenario(make_plan(guarded=(*IDLE, *HOSTS))).advance_to_loading().request_stop()
    return run.send_events(
        *(ev.GuardAcknowledged(run.at_s, h, "kill", 0.0) for h in run.plan.guarded if h not in silent)
    )


def list_killed(run):
    return [effect.host for effect in run.effects if isinstance(effect, fx.KillOverSsh)]


def test_hosts_that_may_have_load_never_wait_for_the_others():
    run = stop_without_proofs(silent=IDLE[10:16])
    survivor = HostProof(IDLE[-1], HostState.SURVIVORS, survivors=(Survivor(1, "fio", "D", "-", 1.0),), took_s=0.0)
    killed = list_killed(run.send_events(ev.HostProven(run.at_s, survivor)).tick(PROOF_AFTER_S + 0.1))
    assert sorted(killed) == sorted((*NODES, *IDLE[10:16], IDLE[-1], *IDLE[:MAX_UNHURRIED_SSH_KILLS]))


def test_every_host_gets_its_turn_before_any_is_tried_again():
    run = stop_without_proofs().tick(PROOF_AFTER_S + 0.1)
    for _ in range(len(IDLE) // MAX_UNHURRIED_SSH_KILLS):
        pending = run.state.ssh_kills_pending - set(NODES)
        assert len(pending) == MAX_UNHURRIED_SSH_KILLS
        run.tick(SSH_KILL_RETRY_S / 2)
        run.send_events(*(ev.HostProven(run.at_s, HostProof(h, HostState.UNVERIFIED), True) for h in pending))
    assert [host for host in list_killed(run) if host not in NODES][: len(IDLE) + 1] == [*IDLE, "cp"]


def test_the_first_attempt_on_a_host_that_acknowledged_is_left_to_stressor_abort():
    run = ControllerScenario(make_plan()).advance_to_loading()
    run.send_events(ev.StopRequested(run.at_s, StopReason.ABORTED_ELSEWHERE, "stressor abort"))
    silent, *others = NODES
    run.send_events(*(ev.GuardAcknowledged(run.at_s, host, "kill", 0.0) for host in run.plan.guarded if host != silent))
    assert list_killed(run.tick(PROOF_AFTER_S + 0.1)) == [silent]
    assert set(list_killed(run.tick(SSH_KILL_RETRY_S - PROOF_AFTER_S))) >= {silent, *others}
