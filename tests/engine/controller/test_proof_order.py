"""Reports of one host that arrive out of order: in the controller, the report and `abort`."""

from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import HostProof, HostState, Survivor
from stressor.engine.controller import events as ev
from stressor.measure.report.replay.proofs import ProofTracker
from stressor.safety.abort.control_client import ControlClosed, RelayedProof
from stressor.safety.abort.kill import KillProgress
from stressor.safety.abort.race import AbortRace
from tests.support.controller_scenario import ControllerScenario

FIO = Survivor(4711, "fio", "D", "io_schedule", 2.0)
SURVIVORS = HostProof("n1", HostState.SURVIVORS, 0, (FIO,), took_s=5.0, uptime_s=904.0)
CLEAN = HostProof("n1", HostState.CLEAN, took_s=5.0)
UNREACHABLE = HostProof("n1", HostState.UNREACHABLE)

# The clean proof arrives 1 s after the survivors: its uptime, its age, and whether it counts.
CASES = [
    pytest.param(903.0, 5.0, False, id="requested-later-scanned-earlier"),
    pytest.param(903.0, 6.0, False, id="same-request-scanned-earlier"),
    pytest.param(903.0, 0.3, False, id="unrequested-and-held-up"),
    pytest.param(None, 5.0, False, id="no-uptime"),
    pytest.param(99999.0, 5.0, False, id="impossible-uptime"),
    pytest.param(904.5, 6.0, True, id="same-request-scanned-later"),
    pytest.param(None, 0.5, True, id="no-uptime-requested-after-the-survivors"),
    pytest.param(0.8, 0.5, True, id="rebooted"),
]


def stop_with_reports(*proofs):
    scenario = ControllerScenario().advance_to_loading().request_stop().report_proofs("cp", "n2").tick(5.0)
    for proof in proofs:
        scenario.tick(1.0).send_events(ev.HostProven(scenario.at_s, proof))
    return scenario.tick(31.0).report_cleaned().tick(41.0).exit_code


def fold_reports(*proofs):
    folded = ProofTracker()
    for at_s, proof in enumerate(proofs, 10):
        folded.record_proof(ev.HostProven(at_s, proof), at_s)
    return folded.by_host["n1"]


def abort_with_reports(relayed, direct, counts=True):
    def query_run(on_message):
        for message in (*map(RelayedProof, relayed), ControlClosed("ended")):
            on_message(message)

    race = AbortRace(lambda _hosts: direct, (query_run,), lambda: 0.0, 20.0, trust_relayed=counts)
    list(race.run((Host("n1", ()),)))
    return race.collect_proofs({"n1": UNREACHABLE})["n1"].state


@pytest.mark.parametrize(("uptime_s", "took_s", "counts"), CASES)
def test_i11_clean_proof_replaces_survivors_only_if_scanned_later(uptime_s, took_s, counts):
    clean = replace(CLEAN, uptime_s=uptime_s, took_s=took_s)
    expected = ExitCode.INTERRUPTED if counts else ExitCode.NOT_PROVEN_DEAD
    assert stop_with_reports(SURVIVORS, clean) == expected
    assert fold_reports(SURVIVORS, clean).proven == counts


def test_i11_clean_proof_must_be_later_than_every_report_of_survivors():
    reports = SURVIVORS, replace(SURVIVORS, uptime_s=901.0), replace(CLEAN, uptime_s=902.0)
    assert stop_with_reports(*reports) == ExitCode.NOT_PROVEN_DEAD
    assert not fold_reports(*reports).proven


def test_i11_survivors_in_a_contradictory_answer_replace_a_clean_proof():
    reports = replace(CLEAN, uptime_s=903.0), replace(SURVIVORS, state=HostState.UNVERIFIED)
    assert stop_with_reports(*reports) == ExitCode.NOT_PROVEN_DEAD
    assert not fold_reports(*reports).proven


def test_journal_without_uptimes_keeps_the_released_order():
    assert fold_reports(replace(SURVIVORS, uptime_s=None), replace(CLEAN, took_s=6.0)).proven


@pytest.mark.parametrize("counts", [True, False], ids=["one-run", "all-runs"])
@pytest.mark.parametrize(("uptime_s", "state"), [(903.0, "SURVIVORS"), (904.5, "CLEAN")])
def test_i11_abort_orders_its_own_proof_and_the_guards_survivors(uptime_s, state, counts):
    direct = KillProgress(1.0, replace(CLEAN, uptime_s=uptime_s), 1, last=True)
    assert abort_with_reports([SURVIVORS], [direct], counts) == state


@pytest.mark.parametrize(("uptime_s", "state"), [(903.0, "SURVIVORS"), (904.5, "CLEAN")])
def test_i11_abort_keeps_survivors_when_its_next_login_fails(uptime_s, state):
    direct = [KillProgress(1.0, SURVIVORS, 1, last=False), KillProgress(3.0, UNREACHABLE, 2, last=True)]
    assert abort_with_reports([replace(CLEAN, uptime_s=uptime_s)], direct) == state
