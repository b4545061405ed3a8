"""etcdctl load on a member's host, with a real shell and fake systemd-run and etcdctl scripts."""

import queue
import subprocess
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from importlib.resources import files
from pathlib import Path

import pytest

from stressor.access.ssh.base import CommandOutcome, Completed, Remote, Unreachable, UnreachableReason
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.schedule import START_MARGIN_S
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.results.phases import collect_evidence
from stressor.measure.workloads.control_plane.etcdctl_driver import (
    Etcdctl,
    EtcdctlLoadDriver,
    build_key_prefix,
)
from stressor.measure.workloads.control_plane.planning import validate_etcd_write_plan
from tests.load.run.test_launcher_peer import ClockAdvancingEvent
from tests.measure.workloads.control_plane.test_parse import build_status_output
from tests.support.fake_clock import ManualClock
from tests.support.fake_member_host import EXEC_AFTER_OPTIONS, make_local_runner, write_fake_program
from tests.support.fake_ssh import FakeHost, FakeRemote
from tests.support.journals import build_effect_item, build_event_item, build_journal

GOOD = """\
PASS: Throughput is 150 writes/s
PASS: Slowest request took 0.087509s
PASS: Stddev is 0.011084s
PASS
"""
NONE, SOME = '{"header":{"revision":9}}\n', '{"header":{"revision":9},"kvs":[{}],"count":3}\n'
STEP = make_step(kind="control_plane", nodes=("n1",), hold_s=60.0, deadline_s=150.0)
HOST = Host("n1", (Route("10.0.0.1"),), frozenset({Role.CONTROL_PLANE}))


@dataclass(slots=True)
class Harness:
    """A member's host under `folder`, with a guard armed for run r1. Each command appears to take a minute."""

    folder: Path
    events: queue.SimpleQueue[ev.Event] = field(default_factory=queue.SimpleQueue)
    halted: threading.Event = field(default_factory=threading.Event)
    notes: list[tuple[str, Mapping[str, object]]] = field(default_factory=list)
    clock: ManualClock = field(default_factory=lambda: ManualClock(epoch_s=time.time()))
    machine: FakeHost = field(init=False)

    def __post_init__(self) -> None:
        (self.folder / "r1").mkdir()
        (self.folder / "r1" / "guard.pid").write_text("1 1\n")
        write_fake_program(self.folder, "systemd-run", EXEC_AFTER_OPTIONS)
        write_fake_program(
            self.folder,
            "etcdctl",
            f"""cd {self.folder} || exit 9
            case "$*" in
            *" check perf "*) cat perf; env >environment; exit "$(cat code)" ;;
            *" endpoint status "*) cat status ;;
            *" get "*) cat get ;;
            *" del "*) printf '%s' '{NONE}' >get ;;
            esac""",
        )
        for name, text in (
            ("perf", GOOD),
            ("code", "0"),
            ("status", build_status_output("10.0.0.1", "10.0.0.2")),
            ("get", NONE),
        ):
            (self.folder / name).write_text(text)
        run = make_local_runner(self.folder, 60.2)
        self.machine = FakeHost(HOST, {("systemd-run",): run, ("env",): run, ("sh",): run})

    def read_arguments(self, name: str) -> str:
        path = self.folder / f"{name}.words"
        return path.read_text() if path.exists() else ""

    def note(self, step: int, topic: str, data: Mapping[str, object]) -> None:
        assert step == STEP.index
        self.notes.append((topic, data))

    def connect(self, host: Host) -> Remote:
        assert host == HOST
        return FakeRemote(self.machine)

    def build_driver(self) -> EtcdctlLoadDriver:
        ctl = Etcdctl(HOST, (str(self.folder / "etcdctl"), "--endpoints=https://127.0.0.1:2379"))
        arguments = (make_plan(STEP), self.clock, self.events, {"n1": ctl}, (HOST,))
        return EtcdctlLoadDriver(*arguments, self.connect, self.note, str(self.folder))

    def run_step(self) -> LoadResult:
        assert self.build_driver().start(STEP, "n1", self.halted, self.clock.unix_s()) is None
        event = self.events.get(timeout=50.0)
        assert isinstance(event, ev.LoadFinished)
        assert event.step == STEP.index
        return event.result


@pytest.fixture
def harness(tmp_path: Path) -> Harness:
    return Harness(tmp_path)


def test_step_returns_metrics_and_records_facts(harness: Harness) -> None:
    result = harness.run_step()
    assert (result.node, result.verdict, result.problems) == ("n1", Verdict.PASS, ())
    assert result.metrics["etcd_writes_per_s"] == 149.0
    assert [topic for topic, _ in harness.notes] == [
        "etcd_db_before",
        "apiserver_starts_before",
        "etcd_keys",
        "etcd_db_after",
        "apiserver_starts_after",
    ]
    notes = dict(harness.notes)
    assert notes["etcd_keys"] == {"prefix": "/stressor/r1/", "left": 0}
    assert notes["etcd_db_before"]["members"] == [
        {"member": "n1", "size_bytes": 20480, "in_use_bytes": 16384},
        {"member": "10.0.0.2", "size_bytes": 20480, "in_use_bytes": 16384},
    ]


def test_recorded_facts_feed_the_phase_analysis(harness: Harness) -> None:
    result = harness.run_step()
    noted = [(20.0, "note.Fact", {"step": 0, "topic": topic, "data": data}) for topic, data in harness.notes]
    items = [
        build_effect_item(6.0, fx.StartLoad(STEP, 6.0)),
        build_event_item(ev.LoadSeen(7.0, "n1", 2, ("etcdctl",))),
        *noted,
        build_event_item(ev.LoadFinished(67.0, 0, result)),
    ]
    (phase,) = collect_evidence(build_journal(items))
    phase_result = evaluate_phase(phase)
    values = {measurement.name: measurement.value for measurement in phase_result.measurements}
    assert values["etcd_writes_per_s"] == 149.0
    assert (values["etcd_db_before_bytes"], values["etcd_db_after_bytes"]) == (20480, 20480)
    assert phase_result.findings == (), "no leftover keys and no reclaimable space"


def test_i2_load_runs_marked_in_time_limited_scope(harness: Harness) -> None:
    harness.run_step()
    arguments = harness.read_arguments("systemd-run")
    limits = "--quiet --collect --scope --unit=stressor-r1_0 --property=RuntimeMaxSec=150 env -i "
    assert arguments.startswith(limits)
    (command,) = (line for line in harness.read_arguments("etcdctl").splitlines() if "check perf" in line)
    assert command.endswith("check perf --load=s --prefix=/stressor/r1/")
    environment = (harness.folder / "environment").read_text().splitlines()
    assert "STRESSOR_RUN=r1" in environment
    assert not any(line.startswith("ETCDCTL_ENDPOINTS=") for line in environment)


@pytest.mark.parametrize(("run", "matches"), [("r1", True), ("r", False), ("r1-0", False)])
def test_i2_guard_matches_scope_only_for_the_same_run(harness: Harness, run: str, matches: bool) -> None:
    """Uses the guard's function: a scope that it matches is killed without any other marker."""
    harness.run_step()
    (unit,) = (arg for arg in harness.read_arguments("systemd-run").split() if arg.startswith("--unit="))
    path = f"/system.slice/{unit.removeprefix('--unit=')}.scope"
    marks = files("stressor.safety.guard").joinpath("marks.sh").read_text()
    script = f'{marks}\nRUN=$1\nis_run_scope "$2"\n'
    done = subprocess.run(("sh", "-c", script, "sh", run, path), check=False)
    assert done.returncode == (0 if matches else 1)


@pytest.mark.slow
@pytest.mark.ci
def test_i2_load_is_killed_by_its_timeout(harness: Harness) -> None:
    """The program would take a minute, but the step's deadline is in 6 s."""
    write_fake_program(harness.folder, "etcdctl", 'case "$*" in *" check perf "*) exec sleep 60 ;; esac')
    driver = harness.build_driver()
    driver.start(replace(STEP, deadline_s=6.0), "n1", harness.halted, harness.clock.unix_s())
    event = harness.events.get(timeout=50.0)
    assert isinstance(event, ev.LoadFinished)
    assert event.result.problems[0].startswith("exit code 137: killed (SIGKILL)")


@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [
        ("tombstone", "threshold\n", "the run was stopped on this host"),
        ("guard.pid", "", "no guard is running for this run on this host"),
    ],
)
def test_i3_load_does_not_start_with_tombstone_or_without_guard(
    harness: Harness, name: str, text: str, reason: str
) -> None:
    (harness.folder / "r1" / name).write_text(text)
    result = harness.run_step()
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems[0] == f"exit code 78: not started: {reason}"
    assert "check perf" not in harness.read_arguments("etcdctl")


def test_i3_delayed_command_does_not_start_load(harness: Harness) -> None:
    harness.clock.epoch_s -= 100.0
    assert "s too late" in harness.run_step().problems[0]
    assert "check perf" not in harness.read_arguments("etcdctl")


def test_i5_slow_queries_do_not_extend_start_window(harness: Harness) -> None:
    """The controller counts the start window from its order, and then treats the hosts as clean."""

    ordered_unix_s = harness.clock.unix_s() - 61.0
    assert harness.build_driver().start(STEP, "n1", harness.halted, ordered_unix_s) is None
    event = harness.events.get(timeout=50.0)
    assert isinstance(event, ev.LoadFinished)
    assert "s too late" in event.result.problems[0]


def test_i3_after_a_stop_nothing_more_is_sent(harness: Harness) -> None:
    harness.halted.set()
    driver = harness.build_driver()
    closed = threading.Event()
    driver = replace(driver, connect=lambda _: CloseSignallingRemote(harness.machine, closed))
    driver.start(STEP, "n1", harness.halted, harness.clock.unix_s())
    assert closed.wait(50.0)
    assert "check perf" not in harness.read_arguments("etcdctl")
    assert harness.events.empty()


class CloseSignallingRemote(FakeRemote):
    """Signals when the load's connection is closed, ignoring connections that only query."""

    def __init__(self, machine: FakeHost, closed: threading.Event) -> None:
        super().__init__(machine)
        self.closed, self.load = closed, False

    def run(self, argv, *, deadline_s, stdin=b""):  # type: ignore[no-untyped-def]
        self.load = self.load or argv[0] == "env"
        return super().run(argv, deadline_s=deadline_s, stdin=stdin)

    def close(self) -> None:
        if self.load:
            self.closed.set()


@pytest.mark.parametrize(
    ("ended", "halted"), [(Completed(-9, b"", b"", 12.0), False), (Completed(0, GOOD.encode(), b"", 60.2), True)]
)
def test_keys_are_not_deleted_after_kill_or_stop(harness: Harness, ended: Completed, halted: bool) -> None:
    """etcd may be in trouble, so the keys are left for `stressor cleanup`. A guard kills before its report arrives."""
    (harness.folder / "get").write_text(SOME)

    def load(argv: tuple[str, ...], stdin: bytes) -> CommandOutcome:
        if halted:
            harness.halted.set()
        return ended

    harness.machine.commands = {**harness.machine.commands, ("systemd-run",): load}
    result = harness.run_step()
    assert " del " not in harness.read_arguments("etcdctl")
    assert "etcd_keys" not in dict(harness.notes)
    assert halted or "killed (SIGKILL)" in result.problems[0]


def test_i3_stop_during_key_count_skips_deletion(harness: Harness) -> None:
    """The last write may have overloaded etcd."""
    (harness.folder / "get").write_text(SOME)
    here = make_local_runner(harness.folder, 0.1)

    def ask(argv: tuple[str, ...], stdin: bytes) -> CommandOutcome:
        if "get" in argv:
            harness.halted.set()
        return here(argv, stdin)

    harness.machine.commands = {**harness.machine.commands, ("env",): ask}
    harness.run_step()
    assert " get " in harness.read_arguments("etcdctl")
    assert " del " not in harness.read_arguments("etcdctl")
    assert "etcd_db_after" not in dict(harness.notes)


def test_load_end_is_reported_when_cleanup_cannot_get_a_thread(harness: Harness) -> None:
    """Otherwise the run would be stopped at the step's deadline, long after the load ended."""
    driver = harness.build_driver()

    def connect(host: Host) -> Remote:
        if "etcd_db_after" in dict(harness.notes):
            raise RuntimeError("can't start new thread")
        return harness.connect(host)

    replace(driver, connect=connect).start(STEP, "n1", harness.halted, harness.clock.unix_s())
    event = harness.events.get(timeout=20.0)
    assert isinstance(event, ev.LoadFinished)
    assert event.result.verdict is Verdict.PASS


def test_leftover_keys_are_deleted_under_run_prefix(harness: Harness) -> None:
    (harness.folder / "get").write_text(SOME)
    harness.run_step()
    (removed,) = (line for line in harness.read_arguments("etcdctl").splitlines() if " del " in line)
    assert " del /stressor/r1/ --prefix " in removed
    assert dict(harness.notes)["etcd_keys"]["left"] == 0


def test_i4_complete_output_after_short_run_is_unknown(harness: Harness) -> None:
    """An interrupt makes `check perf` print its partial results."""
    short = make_local_runner(harness.folder, 20.0)
    harness.machine.commands = {**harness.machine.commands, ("systemd-run",): short}
    result = harness.run_step()
    assert result.problems == ("ended early: ran 20.0 s of 60.0 s",)
    assert result.verdict is Verdict.UNKNOWN


@pytest.mark.parametrize(
    ("reason", "waits_s"), [(UnreachableReason.LOST, START_MARGIN_S), (UnreachableReason.REFUSED, 0)]
)
def test_i5_lost_connection_waits_until_load_cannot_start(
    harness: Harness, reason: UnreachableReason, waits_s: float
) -> None:
    """The host may have received the command without having started it yet."""
    harness.halted = ClockAdvancingEvent(harness.clock)
    lost = Unreachable("n1", reason, "the connection broke")
    harness.machine.commands = {**harness.machine.commands, ("systemd-run",): lost}
    result = harness.run_step()
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems == (f"its output was lost: {reason}: the connection broke",)
    assert waits_s <= harness.clock.now_s() <= waits_s + 1.0


def test_node_without_etcd_endpoint_gets_no_load(harness: Harness) -> None:
    error = harness.build_driver().start(STEP, "n2", harness.halted, harness.clock.unix_s())
    assert error == "no etcd endpoint is known for n2"


@pytest.mark.parametrize("run", ["", "all/", "R1", "a" * 60])
def test_invalid_run_id_has_no_key_prefix(run: str) -> None:
    with pytest.raises(ValueError, match="invalid run ID"):
        build_key_prefix(run)


@pytest.mark.parametrize(
    ("step", "expected"),
    [
        (STEP, []),
        (replace(STEP, nodes=("n1", "n3")), ["etcd write load runs on one member"]),
        (replace(STEP, nodes=("n2",)), ["n2 is not an etcd member"]),
        (replace(STEP, hold_s=30.0), ["`check perf` writes for 60 s"]),
        (replace(STEP, warm_up_s=5.0), ["`check perf` writes for 60 s"]),
        (replace(STEP, deadline_s=149.0), ["`deadline` must be 150 s or more"]),
        (make_step(hold_s=30.0), []),
    ],
)
def test_plan_validation_reports_unusable_steps(step: Step, expected: list[str]) -> None:
    third = replace(HOST, name="n3")
    hosts = (HOST, Host("n2", (), frozenset({Role.WORKER})), third)
    errors = list(validate_etcd_write_plan(make_plan(step), Inventory("c", hosts, bystanders_none_reason="own disks")))
    assert len(errors) == len(expected)
    assert all(text in line for text, line in zip(expected, errors, strict=True))


def test_etcd_writes_require_declared_bystanders() -> None:
    """The disk may be shared with another cluster's etcd, which would not be monitored."""
    (error,) = validate_etcd_write_plan(make_plan(STEP), Inventory("c", (HOST,)))
    assert "no bystanders are listed" in error
    assert not list(validate_etcd_write_plan(make_plan(make_step()), Inventory("c", (HOST,))))
