"""An abort between two runs stops the second. The hosts run the real kill and guard scripts."""

import shutil
import subprocess
from pathlib import Path

import pytest

from stressor.access.ssh.local import LocalRemote
from stressor.base.errors import Refused
from stressor.base.model.hosts import Host, Route
from stressor.safety.cluster.reservation import Reservation, derive_follow_up_name
from stressor.safety.guard.script import GuardShell, build_kill_command
from tests.safety.guard.client import run_one_shot_kill, start_guard
from tests.safety.guard.trees import new_run_id

HOST = Host("node1", (Route("127.0.0.1"),))


@pytest.fixture
def reservation(state: Path) -> Reservation:
    created = Reservation(new_run_id(), [HOST], LocalRemote, str(state))
    created.create()
    return created


def get_refusal_code(reservation: Reservation) -> str:
    with pytest.raises(Refused) as refusal:
        reservation.verify()
    return refusal.value.code


@pytest.mark.slow
@pytest.mark.parametrize("is_same_run", [True, False])
def test_i3_abort_before_arming_cancels_the_follow_up(reservation: Reservation, state: Path, is_same_run: bool) -> None:
    reservation.verify()
    run_one_shot_kill(state, reservation.previous_run if is_same_run else new_run_id(), GuardShell.AUTO)
    assert get_refusal_code(reservation) == "follow-up-aborted"
    with start_guard(state, GuardShell.AUTO) as guard:
        answer = guard.request(f"1 arm {derive_follow_up_name(reservation.previous_run)} 40 30", within_s=15)
    assert answer == "1 err arm tombstone"


@pytest.mark.slow
def test_abort_of_the_first_run_trips_its_armed_follow_up(reservation: Reservation, state: Path) -> None:
    with start_guard(state, GuardShell.AUTO) as guard:
        guard.arm(derive_follow_up_name(reservation.previous_run))
        reservation.release()
        run_one_shot_kill(state, new_run_id(), GuardShell.AUTO)
        assert guard.request("2 beat") == "2 ok beat", "an abort of another run must not stop it"
        run_one_shot_kill(state, reservation.previous_run, GuardShell.AUTO)
        guard.wait_for("! tripped tombstone")


@pytest.mark.slow
def test_cleanup_keeps_the_reservation_but_an_abort_with_its_reason_does_not(
    reservation: Reservation, state: Path
) -> None:
    def kill(left_s: float | None) -> None:
        argv = build_kill_command(reservation.previous_run, "cleanup", left_s, state_dir=str(state))
        subprocess.run(argv, capture_output=True, timeout=30, check=False)

    kill(0.0)
    reservation.verify()
    kill(None)
    assert get_refusal_code(reservation) == "follow-up-aborted"


def test_i11_reboot_or_silent_host_cancels_the_follow_up(reservation: Reservation, state: Path) -> None:
    without_route = Reservation(reservation.previous_run, [HOST, Host("node2", ())], LocalRemote, str(state))
    assert get_refusal_code(without_route) == "follow-up-unverified"
    shutil.rmtree(state / derive_follow_up_name(reservation.previous_run))
    assert get_refusal_code(reservation) == "follow-up-unverified"


def test_failed_reservation_refuses_the_run_and_leaves_nothing(state: Path) -> None:
    run = new_run_id()
    with pytest.raises(Refused, match="on node2") as refusal:
        Reservation(run, [HOST, Host("node2", ())], LocalRemote, str(state)).create()
    assert refusal.value.code == "follow-up-not-reserved"
    assert not (state / derive_follow_up_name(run)).exists()
