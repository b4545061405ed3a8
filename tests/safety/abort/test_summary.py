"""The summary that ends an abort."""

from dataclasses import replace

import pytest

from stressor.access.state.lifeline import Lifeline, RunEntry
from stressor.base.errors import ExitCode
from stressor.base.model.hosts import Host, Route
from stressor.base.model.outcomes import HostProof, HostState, Survivor
from stressor.safety.abort.render import (
    AbortSummary,
    Backstops,
    compute_backstops,
    format_summary,
    format_time_of_day,
    is_unknown_run,
    list_guarded_runs,
)

NOW = 1_790_000_000.0
"""14:13:20 UTC."""
STUCK = (Survivor(4711, "fio", "D", "blk_mq_get_tag", 9.0), Survivor(12, "stress-ng", "R", "-", 1))
STATES = {
    "mgmt-1": HostProof("mgmt-1", HostState.CLEAN, 0, (), 0.6),
    "mgmt-2": HostProof("mgmt-2", HostState.SURVIVORS, 2, STUCK, 5.0),
    "work-1": HostProof("work-1", HostState.UNREACHABLE, detail="no route to host"),
    "work-2": HostProof("work-2", HostState.UNVERIFIED, detail="no answer for 8 s"),
    "work-3": HostProof("work-3", HostState.KEY_CHANGED, detail="10.0.5.23: untrusted key"),
}
BACKSTOPS = Backstops(NOW + 6.0, NOW + 74.0)


def make_summary(*names: str, **changes: object) -> AbortSummary:
    proofs = {name: STATES[name] for name in names}
    late = dict.fromkeys(names, NOW + 74.0)
    plain = AbortSummary(proofs, dict.fromkeys(names, BACKSTOPS), late, NOW, "cleanup", "abort")
    return replace(plain, **changes)  # type: ignore[arg-type]


def render_lines(summary: AbortSummary) -> list[str]:
    return [head + text for head, text in format_summary(summary, 12)]


def test_lines_are_ascii_and_fit_64_columns() -> None:
    printed = render_lines(make_summary(*STATES))
    assert all(len(line) <= 64 and line.isascii() and line.isprintable() for line in printed), printed


def test_next_command_is_last_line() -> None:
    assert render_lines(make_summary(*STATES))[-1] == "NEXT     abort        (safe to repeat)"
    assert render_lines(make_summary("mgmt-1"))[-1] == "NEXT     cleanup"


def test_complaint_33_unreachable_host_shows_backstop_times() -> None:
    printed = render_lines(make_summary("work-1"))
    assert "    guard should stop the load by 14:13:26Z (in 6 s)" in printed
    assert "    load deadline 14:14:34Z (in 74 s)" in printed


def test_i4_host_without_known_run_shows_no_times() -> None:
    printed = render_lines(make_summary("work-1", backstops={}, late_unix_s={}))
    assert not any("Z (" in line for line in printed)
    assert "    no known run on this host, so no known deadline" in printed
    assert "late     no host confirmed that it will kill later load" in printed


def test_survivors_in_d_state_are_explained() -> None:
    printed = render_lines(make_summary("mgmt-2"))
    assert "  mgmt-2       SURVIVORS: 2 survived the kill, 1 in D" in printed
    assert "    4711 fio state D in blk_mq_get_tag" in printed
    assert "    12 stress-ng state R" in printed
    assert any("blocked on storage" in line for line in printed)
    assert any("deadline cannot end it" in line and "14:14:34Z" in line for line in printed)


def test_running_survivors_are_not_blamed_on_storage() -> None:
    running = replace(STATES["mgmt-2"], survivors=STUCK[1:])
    assert not any("storage" in line for line in render_lines(make_summary(proofs={"mgmt-2": running})))


def test_changed_key_reports_that_no_command_was_sent() -> None:
    assert "    fingerprint on its console; no command was sent" in render_lines(make_summary("work-3"))


@pytest.mark.parametrize("name", [name for name in STATES if name != "mgmt-1"])
def test_i5_one_unproven_host_exits_4(name: str) -> None:
    summary = make_summary("mgmt-1", name)
    assert summary.code is ExitCode.UNVERIFIED_HOSTS
    assert "PARTIAL  1 hosts proven clean, 1 not:" in render_lines(summary)


def test_all_hosts_proven_reports_clean_or_stopped_count() -> None:
    assert "CLEAN    nothing to stop; all 1 hosts proven clean" in render_lines(make_summary("mgmt-1"))
    dead = {"a": HostProof("a", HostState.STOPPED, 6, (), 0.5)}
    printed = render_lines(make_summary(proofs=dead))
    assert printed[1:3] == ["STOPPED  the load; all 1 hosts proven clean", "killed   6 processes on a"]
    assert make_summary(proofs=dead).code is ExitCode.PASS


def test_abort_that_ended_a_live_run_does_not_say_nothing_to_stop() -> None:
    summary = replace(make_summary("mgmt-1"), stopped_runs=("r1",))
    assert "STOPPED  run r1; all 1 hosts proven clean" in render_lines(summary)


def test_the_hosts_with_most_kills_are_named_and_the_rest_added_up():
    proofs = {f"w{count}": HostProof(f"w{count}", HostState.STOPPED, count, (), 0.5) for count in range(1, 7)}
    printed = render_lines(make_summary(proofs=proofs, stopped_runs=("r1",)))
    assert printed[2] == "killed   6 processes on w6"
    assert printed[6] == "         3 processes on 2 other hosts"


def test_i5_unknown_run_is_not_reported_clean() -> None:
    never = replace(STATES["mgmt-1"], other_runs=("ra", "rb"))
    summary = make_summary(proofs={"mgmt-1": never}, unknown_run="rx")
    printed = render_lines(summary)
    assert summary.code is ExitCode.USAGE
    assert "UNKNOWN  no host ever had a guard or load for run rx" in printed
    assert "         runs with a guard on these hosts: ra, rb" in printed
    assert printed[-1] == "NEXT     abort"
    assert not any("CLEAN" in line for line in printed)
    assert make_summary("mgmt-1", "work-1", unknown_run="rx").code is ExitCode.UNVERIFIED_HOSTS


def test_run_with_a_guard_or_load_is_not_unknown() -> None:
    never = replace(STATES["mgmt-1"], other_runs=("ra",))
    assert is_unknown_run((never, never))
    assert list_guarded_runs((never, never, replace(never, other_runs=("rb", "ra")))) == ("ra", "rb")
    assert not is_unknown_run((never, STATES["mgmt-1"]))
    assert not is_unknown_run((never, replace(never, state=HostState.STOPPED, stopped=3)))
    assert not is_unknown_run((never, STATES["work-1"]))


def test_earlier_kill_reasons_are_reported() -> None:
    """Otherwise an abort after the run's process died would only report that nothing was running."""
    clean = STATES["mgmt-1"]
    causes = ("eof", "eof", "beat", "", "aborted_elsewhere")
    proofs = {str(n): replace(clean, cause=cause) for n, cause in enumerate(causes)}
    printed = render_lines(make_summary(proofs=proofs))
    assert [line for line in printed if line.startswith("before")] == [
        "before   already killed on 2 hosts: eof",
        "before   already killed on 1 hosts: beat",
    ]


def test_earliest_late_killer_end_is_reported() -> None:
    late = {"mgmt-1": NOW + 75.0, "mgmt-2": NOW + 74.0, "work-2": NOW - 1.0}
    printed = render_lines(make_summary(*STATES, late_unix_s=late))
    assert "late     new load is killed until 14:14:34Z (in 74 s)" in printed
    assert "         except on work-1, work-2, work-3" in printed
    over = make_summary("mgmt-1", late_unix_s={"mgmt-1": NOW - 1.0})
    assert "late     load that starts later will not be killed" in render_lines(over)


def test_time_of_day_includes_time_remaining() -> None:
    assert format_time_of_day(NOW + 74, NOW) == "14:14:34Z (in 74 s)"
    assert format_time_of_day(NOW + 600, NOW) == "14:23:20Z (in 10 min)"
    assert format_time_of_day(NOW + 8 * 3600, NOW) == "22:13:20Z (in 8.0 h)"
    assert format_time_of_day(NOW, NOW) == "14:13:20Z (passed)"


RUN = RunEntry("r1", NOW - 60, NOW + 300, "/j", "n", None, ("a", "b"), beat_timeout_s=5.0)
LATER = replace(RUN, run="r2", deadline_unix_s=NOW + 900, hosts=("b",), beat_timeout_s=20.0)
ENDED = replace(RUN, run="r0", deadline_unix_s=NOW + 9000, closed_unix_s=NOW)
LIFELINE = Lifeline("c", NOW, (Host("a", (Route("10.0.0.1"),)),), (ENDED, RUN, LATER))


def test_backstops_come_from_named_run() -> None:
    assert compute_backstops(LIFELINE, RUN, "b", NOW) == Backstops(NOW + 6.5, NOW + 300)
    assert compute_backstops(LIFELINE, RUN, "c", NOW) == Backstops(None, None)


def test_backstops_without_run_are_latest_of_open_runs() -> None:
    assert compute_backstops(LIFELINE, None, "b", NOW) == Backstops(NOW + 21.5, NOW + 900)
    assert compute_backstops(LIFELINE, None, "a", NOW) == Backstops(NOW + 6.5, NOW + 300)


def test_no_deadman_time_while_heartbeats_may_continue() -> None:
    assert compute_backstops(LIFELINE, RUN, "a", None) == Backstops(None, NOW + 300)
    soon = replace(RUN, deadline_unix_s=NOW + 2)
    assert compute_backstops(LIFELINE, soon, "a", NOW) == Backstops(NOW + 2, NOW + 2)


def test_fence_commands_precede_next_command() -> None:
    printed = render_lines(make_summary("work-1", fences=("FENCE    cuts power", "ipmitool off")))
    assert printed[-3:-1] == ["FENCE    cuts power", "ipmitool off"]
