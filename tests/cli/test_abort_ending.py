"""The summary that ends an abort."""

from dataclasses import replace

import pytest

from stressor.cli.abort_ending import (
    Backstops,
    Outcome,
    backstops_of,
    of_day,
    others,
    told,
    unknown,
)
from stressor.errors import ExitCode
from stressor.lifeline import Lifeline, RunEntry
from stressor.model import Host, HostProof, HostState, Route, Survivor

NOW = 1_790_000_000.0
"""14:13:20 UTC."""
STUCK = (Survivor(4711, "fio", "D", "blk_mq_get_tag", 9.0), Survivor(12, "stress-ng", "R", "-", 1))
STATES = {
    "mgmt-1": HostProof("mgmt-1", HostState.CLEAN, 0, (), 0.6),
    "mgmt-2": HostProof("mgmt-2", HostState.SURVIVORS, 2, STUCK, 5.0),
    "work-1": HostProof("work-1", HostState.UNREACHABLE, detail="no route to host"),
    "work-2": HostProof("work-2", HostState.UNVERIFIED, detail="no answer for 8 s"),
    "work-3": HostProof("work-3", HostState.KEY_CHANGED, detail="10.0.5.23 shows another key"),
}
STOPS = Backstops(NOW + 6.0, NOW + 74.0)


def outcome(*names: str, **changes: object) -> Outcome:
    proofs = {name: STATES[name] for name in names}
    late = dict.fromkeys(names, NOW + 74.0)
    plain = Outcome(proofs, dict.fromkeys(names, STOPS), late, NOW, "cleanup", "abort")
    return replace(plain, **changes)  # type: ignore[arg-type]


def lines(one: Outcome) -> list[str]:
    return [head + text for head, text in told(one, 12)]


def test_every_line_fits_a_phone_and_is_ascii() -> None:
    said = lines(outcome(*STATES))
    assert all(len(line) <= 64 and line.isascii() and line.isprintable() for line in said), said


def test_what_to_type_comes_last() -> None:
    assert lines(outcome(*STATES))[-1] == "NEXT     abort        (safe to repeat)"
    assert lines(outcome("mgmt-1"))[-1] == "NEXT     cleanup"


def test_complaint_33_unreachable_says_when_the_dead_man_and_the_deadline_pass() -> None:
    said = lines(outcome("work-1"))
    assert "    guard should stop the load by 14:13:26Z (in 6 s)" in said
    assert "    load deadline 14:14:34Z (in 74 s)" in said


def test_i4_no_time_is_made_up_for_a_host_of_no_known_run() -> None:
    said = lines(outcome("work-1", backstops={}, late_unix_s={}))
    assert not any("Z (" in line for line in said)
    assert "    no known run on this host, so no known deadline" in said
    assert "late     no host confirmed that it will kill later load" in said


def test_survivors_in_d_say_what_that_means_and_that_no_backstop_helps() -> None:
    said = lines(outcome("mgmt-2"))
    assert "  mgmt-2       SURVIVORS: 2 survived the kill, 1 in D" in said
    assert "    4711 fio state D in blk_mq_get_tag" in said
    assert "    12 stress-ng state R" in said
    assert any("blocked on storage" in line for line in said)
    assert any("deadline cannot end it" in line and "14:14:34Z" in line for line in said)


def test_survivors_that_do_not_wait_for_storage_are_not_explained_by_it() -> None:
    running = replace(STATES["mgmt-2"], survivors=STUCK[1:])
    assert not any("storage" in line for line in lines(outcome(proofs={"mgmt-2": running})))


def test_key_changed_says_that_nothing_was_sent() -> None:
    assert "    fingerprint on its console; no command was sent" in lines(outcome("work-3"))


@pytest.mark.parametrize("name", [name for name in STATES if name != "mgmt-1"])
def test_i5_one_host_without_proof_is_exit_4(name: str) -> None:
    one = outcome("mgmt-1", name)
    assert one.code is ExitCode.UNVERIFIED_HOSTS
    assert "PARTIAL  1 hosts proven clean, 1 not:" in lines(one)


def test_all_proven_is_clean_or_counts_what_was_stopped() -> None:
    assert "CLEAN    nothing to stop; all 1 hosts proven clean" in lines(outcome("mgmt-1"))
    dead = {"a": HostProof("a", HostState.STOPPED, 6, (), 0.5)}
    assert "STOPPED  6 processes; all 1 hosts proven clean" in lines(outcome(proofs=dead))
    assert outcome(proofs=dead).code is ExitCode.PASS


def test_i5_a_run_that_nobody_knows_is_not_called_clean() -> None:
    never = replace(STATES["mgmt-1"], instead=("ra", "rb"))
    one = outcome(proofs={"mgmt-1": never}, unknown="rx")
    said = lines(one)
    assert one.code is ExitCode.USAGE
    assert "UNKNOWN  no host ever had a guard or load for run rx" in said
    assert "         runs with a guard on these hosts: ra, rb" in said
    assert said[-1] == "NEXT     abort"
    assert not any("CLEAN" in line for line in said)
    assert outcome("mgmt-1", "work-1", unknown="rx").code is ExitCode.UNVERIFIED_HOSTS


def test_a_run_is_known_by_one_guard_or_by_its_load() -> None:
    never = replace(STATES["mgmt-1"], instead=("ra",))
    assert unknown((never, never))
    assert others((never, never, replace(never, instead=("rb", "ra")))) == ("ra", "rb")
    assert not unknown((never, STATES["mgmt-1"]))
    assert not unknown((never, replace(never, state=HostState.STOPPED, stopped=3)))
    assert not unknown((never, STATES["work-1"]))


def test_why_the_load_had_been_killed_before_is_said() -> None:
    """Otherwise an abort after the run's process died would only report that nothing was running."""
    clean = STATES["mgmt-1"]
    causes = ("eof", "eof", "beat", "", "aborted_elsewhere")
    proofs = {str(n): replace(clean, cause=cause) for n, cause in enumerate(causes)}
    said = lines(outcome(proofs=proofs))
    assert [line for line in said if line.startswith("before")] == [
        "before   already killed on 2 hosts: eof",
        "before   already killed on 1 hosts: beat",
    ]


def test_until_when_a_killer_stays_is_what_the_hosts_have_said() -> None:
    late = {"mgmt-1": NOW + 75.0, "mgmt-2": NOW + 74.0, "work-2": NOW - 1.0}
    said = lines(outcome(*STATES, late_unix_s=late))
    assert "late     load is killed on 2 of 5 hosts until 14:14:34Z (in 74 s)" in said
    over = outcome("mgmt-1", late_unix_s={"mgmt-1": NOW - 1.0})
    assert "late     load that starts later will not be killed" in lines(over)


def test_times_of_day_say_how_far_away_they_are() -> None:
    assert of_day(NOW + 74, NOW) == "14:14:34Z (in 74 s)"
    assert of_day(NOW + 600, NOW) == "14:23:20Z (in 10 min)"
    assert of_day(NOW + 8 * 3600, NOW) == "22:13:20Z (in 8.0 h)"
    assert of_day(NOW, NOW) == "14:13:20Z (passed)"


RUN = RunEntry("r1", NOW - 60, NOW + 300, "/j", "n", None, ("a", "b"), beat_timeout_s=5.0)
LATER = replace(RUN, run="r2", deadline_unix_s=NOW + 900, hosts=("b",), beat_timeout_s=20.0)
ENDED = replace(RUN, run="r0", deadline_unix_s=NOW + 9000, closed_unix_s=NOW)
LIFELINE = Lifeline("c", NOW, (Host("a", (Route("10.0.0.1"),)),), (ENDED, RUN, LATER))


def test_backstops_are_those_of_the_run_that_was_named() -> None:
    assert backstops_of(LIFELINE, RUN, "b", NOW) == Backstops(NOW + 6.5, NOW + 300)
    assert backstops_of(LIFELINE, RUN, "c", NOW) == Backstops(None, None)


def test_without_a_name_they_are_the_latest_of_every_open_run() -> None:
    assert backstops_of(LIFELINE, None, "b", NOW) == Backstops(NOW + 21.5, NOW + 900)
    assert backstops_of(LIFELINE, None, "a", NOW) == Backstops(NOW + 6.5, NOW + 300)


def test_a_run_that_may_go_on_beating_gives_no_time_for_the_dead_man() -> None:
    assert backstops_of(LIFELINE, RUN, "a", None) == Backstops(None, NOW + 300)
    soon = replace(RUN, deadline_unix_s=NOW + 2)
    assert backstops_of(LIFELINE, soon, "a", NOW) == Backstops(NOW + 2, NOW + 2)


def test_the_last_resort_stands_before_what_to_type() -> None:
    said = lines(outcome("work-1", fences=("FENCE    cuts power", "ipmitool off")))
    assert said[-3:-1] == ["FENCE    cuts power", "ipmitool off"]
