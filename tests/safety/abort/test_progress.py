"""Abort progress output, and that docs/abort.md matches it."""

from dataclasses import replace
from functools import partial

import pytest

from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import HostProof, HostState, Survivor
from stressor.safety.abort.console import AbortConsole
from stressor.safety.abort.control_client import ControlClosed, KillAcknowledged, RelayedProof, RequestAccepted
from stressor.safety.abort.kill import KillProgress
from stressor.safety.abort.race import AbortEvent, AbortRace, AfterKillTrigger, SshKillStarted
from stressor.safety.abort.render import AbortSummary, Backstops, ProgressPrinter, format_summary
from stressor.safety.abort.scope import AbortScope
from stressor.safety.guard.protocol import StoppedRun
from tests.support.paths import ROOT

PAGE = ROOT / "docs" / "abort.md"
REFUSED = "10.0.5.22 port 22 refused the connection"
FIO = (Survivor(4711, "fio", "D", "blk_mq_get_tag", 9.0),)
SILENT = HostProof("work-2", HostState.UNREACHABLE, detail=REFUSED)
STUCK = HostProof("work-3", HostState.SURVIVORS, 0, FIO, 5.1)
STOPPED = HostProof("work-1", HostState.STOPPED, 6, (), 0.4)
NOW = 1_796_181_184.0
"""03:13:04 UTC."""


def make_clean_proof(name: str) -> HostProof:
    return HostProof(name, HostState.CLEAN, 0, (), 0.6)


EVENTS: tuple[tuple[float, AbortEvent], ...] = (
    (0.1, RequestAccepted()),
    (0.1, KillAcknowledged("work-1")),
    (0.4, RelayedProof(STOPPED)),
    (0.5, SshKillStarted(3, 1)),
    (1.0, KillProgress(1.0, SILENT, 1, last=False)),
    (1.5, KillProgress(1.5, make_clean_proof("mgmt-1"), 1, last=True)),
    (1.6, KillProgress(1.6, make_clean_proof("work-1"), 1, last=True)),
    (2.5, KillProgress(2.5, SILENT, 2, last=False)),
    (6.4, KillProgress(6.4, STUCK, 1, last=False)),
)
BACKSTOPS = Backstops(NOW - 53.0, NOW + 66.0)
SUMMARY = AbortSummary(
    {"mgmt-1": make_clean_proof("mgmt-1"), "work-1": STOPPED, "work-2": SILENT, "work-3": STUCK},
    dict.fromkeys(("work-2", "work-3"), BACKSTOPS),
    {"mgmt-1": NOW + 66.4, "work-1": NOW + 66.0, "work-3": NOW - 1.0},
    NOW,
    "stressor cleanup --run r7f3a2b",
    "stressor abort",
    scope=AbortScope(cluster="staging"),
    stopped_runs=("r7f3a2b",),
)


class ManualClockConsole(AbortConsole):
    at_s = 0.0

    def now_s(self) -> float:
        return self.at_s


def capture_output(
    capfd: pytest.CaptureFixture[str], *events: tuple[float, AbortEvent], with_summary: bool
) -> list[str]:
    console = ManualClockConsole(0.0)
    printer = ProgressPrinter(console)
    for console.at_s, event in events:
        printer.print_event(event)
    for head, text in format_summary(SUMMARY, console.column) if with_summary else ():
        console.print_wrapped(head, text)
    console.drain(20.0)
    return capfd.readouterr().out.splitlines()


def test_progress_has_a_line_for_each_change(capfd: pytest.CaptureFixture[str]) -> None:
    assert capture_output(capfd, *EVENTS, with_summary=False) == [
        "  0.1s run process: abort request received",
        "  0.4s work-1       STOPPED     guard: 6 killed",
        "  0.5s 3 guards acknowledged the kill",
        "  0.5s opening new SSH connections to 4 hosts",
        "  1.0s work-2       UNREACHABLE",
        "       10.0.5.22 port 22 refused the connection",
        "                    retrying until the budget expires",
        "  1.5s mgmt-1       CLEAN       no load found",
        "  1.6s work-1       CLEAN       no load found",
        "  6.4s work-3       STOPPING    waiting for 1 to exit",
        "                    4711 fio state D in blk_mq_get_tag",
        "                    retrying until the budget expires",
    ]


def test_processes_that_exit_late_are_never_called_survivors(capfd: pytest.CaptureFixture[str]) -> None:
    stopped = HostProof("work-3", HostState.STOPPED, 1, (), 1.0)
    lines = capture_output(capfd, (0.3, RelayedProof(STUCK)), (1.0, RelayedProof(stopped)), with_summary=False)
    assert lines == [
        "  0.3s work-3       STOPPING    guard: 0 killed",
        "  1.0s work-3       STOPPED     guard: 1 killed",
    ]


def list_printed_states(capfd, *reports):
    """The reports arrive in this order, through a race."""
    race = AbortRace(lambda _hosts: (), (partial(send_messages, reports),), lambda: 14.0, 60.0)
    events = race.run((Host("work-3", ()), Host("work-4", ())))
    lines = capture_output(capfd, *((14.0, event) for event in events), with_summary=False)
    return [line.split()[2] for line in lines if "work-3" in line]


def send_messages(messages, on_message):
    for message in (*messages, ControlClosed("ended")):
        on_message(message)


def test_an_older_scan_is_not_printed_after_a_newer_one(capfd):
    stopped = RelayedProof(HostProof("work-3", HostState.STOPPED, 1, (), 1.0, uptime_s=113.0))
    older = KillProgress(13.3, replace(STUCK, uptime_s=108.0), 1, last=False)
    unknown = RelayedProof(HostProof("work-3", HostState.UNVERIFIED, took_s=9.0, detail="no-scan-answer"))
    assert list_printed_states(capfd, stopped, older, unknown) == ["STOPPED"]
    newer = KillProgress(14.0, replace(STUCK, uptime_s=113.5), 1, last=False)
    assert list_printed_states(capfd, stopped, newer) == ["STOPPED", "STOPPING"]


@pytest.mark.parametrize("stopped_runs", [(), (StoppedRun("r1", 0, 0.1),)])
def test_no_host_is_called_unloaded_once_another_machines_run_is_seen(capfd, stopped_runs):
    console = ManualClockConsole(0.0)
    printer = ProgressPrinter(console, other_hosts=frozenset({"mgmt-1", "work-2"}))
    printer.print_event(KillProgress(0.5, make_clean_proof("mgmt-1"), 1, last=True, stopped_runs=stopped_runs))
    printer.print_event(KillProgress(1.0, SILENT, 1, last=False))
    console.drain(20.0)
    output = capfd.readouterr().out
    assert ("no known run loaded" in output, "run r1" in output) == (not stopped_runs, bool(stopped_runs))


def test_process_that_outlives_the_last_attempt_is_a_survivor(capfd: pytest.CaptureFixture[str]) -> None:
    retries = [(float(n), KillProgress(float(n), STUCK, n, last=n == 3)) for n in (1, 2, 3)]
    lines = capture_output(capfd, *retries, with_summary=False)
    assert [line for line in lines if "work-3" in line] == [
        "  1.0s work-3       STOPPING    waiting for 1 to exit",
        "  3.0s work-3       SURVIVORS   1 survived the kill",
    ]


def test_docs_example_matches_output(capfd: pytest.CaptureFixture[str]) -> None:
    lines = capture_output(capfd, with_summary=True)
    page = PAGE.read_text()
    missing = [line for line in lines if f"    {line.rstrip()}\n" not in page]
    assert missing == []
    assert all(len(line) <= 64 for line in lines)


def test_unchanged_state_is_printed_first_and_last_only(capfd: pytest.CaptureFixture[str]) -> None:
    retries = [(float(n), KillProgress(float(n), SILENT, n, last=n == 9)) for n in range(1, 10)]
    lines = capture_output(capfd, *retries, with_summary=False)
    assert len([line for line in lines if "UNREACHABLE" in line]) == 2
    assert lines[-2].startswith("  9.0s work-2")


def test_closed_control_socket_prints_reason(capfd: pytest.CaptureFixture[str]) -> None:
    lines = capture_output(capfd, (0.0, ControlClosed("Connection refused")), with_summary=False)
    assert lines == ["  0.0s run process: Connection refused"]


class FakeSuspender:
    def __init__(self) -> None:
        self.calls = 0
        self.at_s = 0.0

    def suspend(self) -> None:
        self.calls += 1

    def make_trigger(self, *hosts: str) -> AfterKillTrigger:
        return AfterKillTrigger(self.suspend, frozenset(hosts), lambda: self.at_s, 3.0)


def test_jobs_are_suspended_once_after_all_hosts_report() -> None:
    api = FakeSuspender()
    trigger = api.make_trigger("mgmt-1", "work-1")
    for event, expected_calls in (
        (KillProgress(0.1, make_clean_proof("mgmt-1"), 1, last=True), 0),
        (KillProgress(0.1, make_clean_proof("work-1"), 1, last=True), 0),
        (SshKillStarted(0, 2), 1),
        (KillProgress(0.2, make_clean_proof("work-1"), 2, last=True), 1),
    ):
        trigger.observe_event(event)
        assert api.calls == expected_calls, event
    trigger.fire_once()
    assert api.calls == 1


def test_silent_host_does_not_delay_job_suspension() -> None:
    api = FakeSuspender()
    trigger = api.make_trigger("mgmt-1", "work-1")
    trigger.observe_event(SshKillStarted(0, 2))
    trigger.observe_event(KillProgress(0.1, make_clean_proof("mgmt-1"), 1, last=True))
    assert api.calls == 0
    api.at_s = 3.1
    trigger.observe_event(KillProgress(3.1, SILENT, 1, last=False))
    assert api.calls == 1


def test_a_run_that_acknowledged_the_kill_is_left_to_suspend_its_jobs_first():
    api = FakeSuspender()
    trigger = api.make_trigger("mgmt-1", "work-1")
    trigger.observe_event(SshKillStarted(2, 0))
    api.at_s = 3.1
    trigger.observe_event(KillProgress(3.1, make_clean_proof("mgmt-1"), 1, last=True))
    assert api.calls == 0
    trigger.observe_event(KillProgress(3.1, SILENT, 1, last=False))
    trigger.observe_event(KillProgress(3.2, STOPPED, 1, last=True))
    assert api.calls == 1


def test_jobs_are_suspended_at_end_without_events() -> None:
    api = FakeSuspender()
    api.make_trigger("mgmt-1").fire_once()
    assert api.calls == 1


def test_long_path_in_a_detail_stays_whole(capfd: pytest.CaptureFixture[str]) -> None:
    console, path = ManualClockConsole(0.0), "/long-name" * 9
    console.print_wrapped("NOTE   ", f"cannot read {path}")
    console.drain(20.0)
    assert capfd.readouterr().out.splitlines() == ["NOTE", "       cannot read", f"       {path}"]
