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

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.schedule import START_MARGIN_S
from stressor.engine.etcdctl import Etcdctl
from stressor.engine.host_load import HostLoads, flaws, prefix
from stressor.findings import judge
from stressor.model import Host, Inventory, LoadResult, Role, Route, Step, Verdict
from stressor.remote.base import Completed, Outcome, Remote, Unreachable, UnreachableReason
from stressor.report.evidence import evidence
from stressor.testing.clock import ManualClock
from stressor.testing.remote import FakeHost, FakeRemote
from stressor.testing.story import a_plan, one_step
from tests.engine.member_host import OTHER_WORDS, locally, program
from tests.engine.test_start_peer import Waiting
from tests.probes.test_etcdctl import status
from tests.report.journals import effect, event, journal

GOOD = """\
PASS: Throughput is 150 writes/s
PASS: Slowest request took 0.087509s
PASS: Stddev is 0.011084s
PASS
"""
NONE, SOME = '{"header":{"revision":9}}\n', '{"header":{"revision":9},"kvs":[{}],"count":3}\n'
STEP = one_step(kind="control_plane", nodes=("n1",), hold_s=60.0, deadline_s=150.0)
HOST = Host("n1", (Route("10.0.0.1"),), frozenset({Role.CONTROL_PLANE}))


@dataclass(slots=True)
class Bench:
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
        program(self.folder, "systemd-run", OTHER_WORDS)
        program(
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
            ("status", status("10.0.0.1", "10.0.0.2")),
            ("get", NONE),
        ):
            (self.folder / name).write_text(text)
        run = locally(self.folder, 60.2)
        self.machine = FakeHost(HOST, {("systemd-run",): run, ("env",): run, ("sh",): run})

    def words(self, name: str) -> str:
        path = self.folder / f"{name}.words"
        return path.read_text() if path.exists() else ""

    def note(self, step: int, topic: str, data: Mapping[str, object]) -> None:
        assert step == STEP.index
        self.notes.append((topic, data))

    def connect(self, host: Host) -> Remote:
        assert host == HOST
        return FakeRemote(self.machine)

    def loads(self) -> HostLoads:
        ctl = Etcdctl(HOST, (str(self.folder / "etcdctl"), "--endpoints=https://127.0.0.1:2379"))
        known = (a_plan(STEP), self.clock, self.events, {"n1": ctl}, (HOST,))
        return HostLoads(*known, self.connect, self.note, str(self.folder))

    def result(self) -> LoadResult:
        assert self.loads().start(STEP, "n1", self.halted, self.clock.unix_s()) is None
        event = self.events.get(timeout=50.0)
        assert isinstance(event, ev.LoadFinished)
        assert event.step == STEP.index
        return event.result


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    return Bench(tmp_path)


def test_its_figures_come_back_and_what_was_looked_up_is_noted(bench: Bench) -> None:
    result = bench.result()
    assert (result.node, result.verdict, result.problems) == ("n1", Verdict.PASS, ())
    assert result.metrics["etcd_writes_per_s"] == 149.0
    assert [topic for topic, _ in bench.notes] == [
        "etcd_db_before",
        "apiserver_starts_before",
        "etcd_keys",
        "etcd_db_after",
        "apiserver_starts_after",
    ]
    notes = dict(bench.notes)
    assert notes["etcd_keys"] == {"prefix": "/stressor/r1/", "left": 0}
    assert notes["etcd_db_before"]["members"] == [
        {"member": "n1", "size_bytes": 20480, "in_use_bytes": 16384},
        {"member": "10.0.0.2", "size_bytes": 20480, "in_use_bytes": 16384},
    ]


def test_what_it_notes_is_what_the_phase_is_judged_by(bench: Bench) -> None:
    result = bench.result()
    noted = [(20.0, "note.Fact", {"step": 0, "topic": topic, "data": data}) for topic, data in bench.notes]
    items = [
        effect(6.0, fx.StartLoad(STEP, 6.0)),
        event(ev.LoadSeen(7.0, "n1", 2, ("etcdctl",))),
        *noted,
        event(ev.LoadFinished(67.0, 0, result)),
    ]
    (phase,) = evidence(journal(items))
    judged = judge(phase)
    figures = {one.name: one.value for one in judged.figures}
    assert figures["etcd_writes_per_s"] == 149.0
    assert (figures["etcd_db_before_bytes"], figures["etcd_db_after_bytes"]) == (20480, 20480)
    assert judged.findings == (), "no leftover keys and no reclaimable space"


def test_i2_it_runs_marked_in_a_scope_of_the_run_with_its_limits(bench: Bench) -> None:
    bench.result()
    said = bench.words("systemd-run")
    limits = "--quiet --collect --scope --unit=stressor-r1_0 --property=RuntimeMaxSec=150 env -i "
    assert said.startswith(limits)
    (asked,) = (line for line in bench.words("etcdctl").splitlines() if "check perf" in line)
    assert asked.endswith("check perf --load=s --prefix=/stressor/r1/")
    environment = (bench.folder / "environment").read_text().splitlines()
    assert "STRESSOR_RUN=r1" in environment
    assert not any(line.startswith("ETCDCTL_ENDPOINTS=") for line in environment)


@pytest.mark.parametrize(("run", "is_its"), [("r1", True), ("r", False), ("r1-0", False)])
def test_i2_guards_know_its_scope_for_that_run_alone(bench: Bench, run: str, is_its: bool) -> None:
    """Uses the guard's function: a scope that it matches is killed without any other marker."""
    bench.result()
    (unit,) = (word for word in bench.words("systemd-run").split() if word.startswith("--unit="))
    path = f"/system.slice/{unit.removeprefix('--unit=')}.scope"
    marks = files("stressor.guard").joinpath("marks.sh").read_text()
    script = f'{marks}\nRUN=$1\nscope_named "$2"\n'
    done = subprocess.run(("sh", "-c", script, "sh", run, path), check=False)
    assert (done.returncode == 0) is is_its


@pytest.mark.slow
@pytest.mark.ci
def test_i2_the_time_limit_of_its_own_ends_it(bench: Bench) -> None:
    """The program would take a minute, but the step's deadline is in 6 s."""
    program(bench.folder, "etcdctl", 'case "$*" in *" check perf "*) exec sleep 60 ;; esac')
    loads = bench.loads()
    loads.start(replace(STEP, deadline_s=6.0), "n1", bench.halted, bench.clock.unix_s())
    event = bench.events.get(timeout=50.0)
    assert isinstance(event, ev.LoadFinished)
    assert event.result.problems[0].startswith("exit code 137: killed (SIGKILL)")


@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [
        ("tombstone", "threshold\n", "the run was stopped on this host"),
        ("guard.pid", "", "no guard is running for this run on this host"),
    ],
)
def test_i3_nothing_starts_where_the_run_is_over_or_has_no_guard(bench: Bench, name: str, text: str, why: str) -> None:
    (bench.folder / "r1" / name).write_text(text)
    result = bench.result()
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems[0] == f"exit code 78: not started: {why}"
    assert "check perf" not in bench.words("etcdctl")


def test_i3_a_connection_that_was_frozen_starts_nothing_late(bench: Bench) -> None:
    bench.clock.epoch_s -= 100.0
    assert "s too late" in bench.result().problems[0]
    assert "check perf" not in bench.words("etcdctl")


def test_i5_looks_that_took_long_do_not_make_its_last_start_later(bench: Bench) -> None:
    """The controller counts the start window from its order, and then treats the hosts as clean."""

    ordered_unix_s = bench.clock.unix_s() - 61.0
    assert bench.loads().start(STEP, "n1", bench.halted, ordered_unix_s) is None
    event = bench.events.get(timeout=50.0)
    assert isinstance(event, ev.LoadFinished)
    assert "s too late" in event.result.problems[0]


def test_i3_after_a_stop_nothing_more_is_sent(bench: Bench) -> None:
    bench.halted.set()
    loads = bench.loads()
    closed = threading.Event()
    loads = replace(loads, connect=lambda _: Closing(bench.machine, closed))
    loads.start(STEP, "n1", bench.halted, bench.clock.unix_s())
    assert closed.wait(50.0)
    assert "check perf" not in bench.words("etcdctl")
    assert bench.events.empty()


class Closing(FakeRemote):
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
    ("ended", "halted"),
    [(Completed(-9, b"", b"", 12.0), False), (Completed(0, GOOD.encode(), b"", 60.2), True)],
)
def test_after_a_kill_or_a_stop_nobody_writes_to_etcd(bench: Bench, ended: Completed, halted: bool) -> None:
    """etcd may be in trouble, so the keys are left for `stressor cleanup`. A guard kills before its report arrives."""
    (bench.folder / "get").write_text(SOME)

    def load(argv: tuple[str, ...], stdin: bytes) -> Outcome:
        if halted:
            bench.halted.set()
        return ended

    bench.machine.commands = {**bench.machine.commands, ("systemd-run",): load}
    result = bench.result()
    assert " del " not in bench.words("etcdctl")
    assert "etcd_keys" not in dict(bench.notes)
    assert halted or "killed (SIGKILL)" in result.problems[0]


def test_i3_a_stop_while_its_keys_are_counted_leaves_them(bench: Bench) -> None:
    """The last write may have overloaded etcd."""
    (bench.folder / "get").write_text(SOME)
    here = locally(bench.folder, 0.1)

    def ask(argv: tuple[str, ...], stdin: bytes) -> Outcome:
        if "get" in argv:
            bench.halted.set()
        return here(argv, stdin)

    bench.machine.commands = {**bench.machine.commands, ("env",): ask}
    bench.result()
    assert " get " in bench.words("etcdctl")
    assert " del " not in bench.words("etcdctl")
    assert "etcd_db_after" not in dict(bench.notes)


def test_an_end_is_told_though_this_machine_has_no_thread_for_looks_after_it(bench: Bench) -> None:
    """Otherwise the run would be stopped at the step's deadline, long after the load ended."""
    loads = bench.loads()

    def connect(host: Host) -> Remote:
        if "etcd_db_after" in dict(bench.notes):
            raise RuntimeError("can't start new thread")
        return bench.connect(host)

    replace(loads, connect=connect).start(STEP, "n1", bench.halted, bench.clock.unix_s())
    event = bench.events.get(timeout=20.0)
    assert isinstance(event, ev.LoadFinished)
    assert event.result.verdict is Verdict.PASS


def test_keys_that_it_has_left_are_removed_below_the_runs_own_prefix(bench: Bench) -> None:
    (bench.folder / "get").write_text(SOME)
    bench.result()
    (removed,) = (line for line in bench.words("etcdctl").splitlines() if " del " in line)
    assert " del /stressor/r1/ --prefix " in removed
    assert dict(bench.notes)["etcd_keys"]["left"] == 0


def test_i4_whole_figures_after_too_short_a_time_are_unknown(bench: Bench) -> None:
    """An interrupt makes `check perf` print its partial results."""
    short = locally(bench.folder, 20.0)
    bench.machine.commands = {**bench.machine.commands, ("systemd-run",): short}
    result = bench.result()
    assert result.problems == ("ended early: ran 20.0 s of 60.0 s",)
    assert result.verdict is Verdict.UNKNOWN


@pytest.mark.parametrize(
    ("reason", "waits_s"),
    [(UnreachableReason.LOST, START_MARGIN_S), (UnreachableReason.REFUSED, 0)],
)
def test_i5_a_connection_that_broke_is_no_end_while_load_may_still_start(
    bench: Bench, reason: UnreachableReason, waits_s: float
) -> None:
    """The host may have received the command without having started it yet."""
    bench.halted = Waiting(bench.clock)
    lost = Unreachable("n1", reason, "the connection broke")
    bench.machine.commands = {**bench.machine.commands, ("systemd-run",): lost}
    result = bench.result()
    assert result.verdict is Verdict.UNKNOWN
    assert result.problems == (f"its output was lost: {reason}: the connection broke",)
    assert waits_s <= bench.clock.now_s() <= waits_s + 1.0


def test_a_node_whose_etcd_nobody_has_found_gets_no_load(bench: Bench) -> None:
    why = bench.loads().start(STEP, "n2", bench.halted, bench.clock.unix_s())
    assert why == "no etcd endpoint is known for n2"


@pytest.mark.parametrize("run", ["", "all/", "R1", "a" * 60])
def test_what_is_no_run_has_no_prefix(run: str) -> None:
    with pytest.raises(ValueError, match="invalid run ID"):
        prefix(run)


@pytest.mark.parametrize(
    ("step", "expected"),
    [
        (STEP, []),
        (replace(STEP, nodes=("n1", "n3")), ["etcd write load runs on one member"]),
        (replace(STEP, nodes=("n2",)), ["n2 is not an etcd member"]),
        (replace(STEP, hold_s=30.0), ["`check perf` writes for 60 s"]),
        (replace(STEP, warm_up_s=5.0), ["`check perf` writes for 60 s"]),
        (replace(STEP, deadline_s=149.0), ["`deadline` must be 150 s or more"]),
        (one_step(hold_s=30.0), []),
    ],
)
def test_what_cannot_be_carried_out_is_said_by_the_files_alone(step: Step, said: list[str]) -> None:
    third = replace(HOST, name="n3")
    hosts = (HOST, Host("n2", (), frozenset({Role.WORKER})), third)
    found = list(flaws(a_plan(step), Inventory("c", hosts, bystanders_none_reason="own disks")))
    assert len(found) == len(said)
    assert all(words in line for words, line in zip(said, found, strict=True))


def test_nobody_makes_an_etcd_sync_while_its_neighbours_are_not_known() -> None:
    """The disk may be shared with another cluster's etcd, which would not be monitored."""
    (found,) = flaws(a_plan(STEP), Inventory("c", (HOST,)))
    assert "no bystanders are listed" in found
    assert not list(flaws(a_plan(one_step()), Inventory("c", (HOST,))))
