"""Profiling waits for the load of a phase, and is refused while a run is being stopped."""

import os
import threading
import time
from contextlib import AbstractContextManager
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.state import lifeline
from stressor.access.state.lifeline import RunEntry
from stressor.base.errors import Refused
from stressor.base.model.outcomes import StopReason
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.measure.profiling.phase_load import PhaseLoadState, PhaseLoadTracker, find_active_run, wait_for_phase_load
from tests.support.journals import PLAN, STEP, Item, build_effect_item, build_event_item, encode_journal

START = build_effect_item(1.0, fx.StartLoad(replace(STEP, warm_up_s=0.1), 1.0))
SEEN = build_event_item(ev.LoadSeen(2.0, "node1", 4, ("fio",)))
UNSEEN = build_event_item(ev.LoadSeen(2.0, "node1", 0, ()))
OTHER = build_effect_item(5.0, fx.StartLoad(replace(STEP, index=1, phase="soak"), 5.0))
PROVE = build_effect_item(4.0, fx.ProveClean(("node1",)))
STOP = build_effect_item(3.0, fx.StopLoad(StopReason.OPERATOR, "Ctrl-C"))
END = build_effect_item(9.0, fx.Finish(0, "all clean"))
PLANNED = (0.1, "note.Plan", PLAN)
PLANNED_OTHER = (0.1, "note.Plan", replace(PLAN, steps=(replace(STEP, phase="soak"),)))
GRANT = build_effect_item(2.0, fx.GrantRequests(0, 3, 3.0))


def build_run_entry(folder: Path, name: str = "r1") -> RunEntry:
    now_s = time.time()
    return RunEntry(name, now_s, now_s + 600, str(folder / f"{name}.jsonl"), "n", None, ("cp1",))


def write_run(folder: Path, *items: Item, name: str = "r1") -> RunEntry:
    """Record a run in the lifeline file and write its journal."""
    run = build_run_entry(folder, name)
    Path(run.journal_path).write_bytes(encode_journal(items))
    lifeline.record_run(folder, "c", run)
    return run


@pytest.mark.parametrize(
    ("items", "load"),
    [
        ((), PhaseLoadState.AWAITED),
        ((START,), PhaseLoadState.STARTING),
        ((START, UNSEEN), PhaseLoadState.STARTING),
        ((START, SEEN), PhaseLoadState.ON),
        ((START, GRANT), PhaseLoadState.ON),
        ((START, SEEN, PROVE), PhaseLoadState.AWAITED),
        ((START, SEEN, OTHER, SEEN), PhaseLoadState.AWAITED),
        ((START, SEEN, STOP, START, SEEN), PhaseLoadState.STOPPED),
        ((START, SEEN, PROVE, END), PhaseLoadState.OVER),
        ((PLANNED, START, SEEN), PhaseLoadState.ON),
        ((PLANNED_OTHER, OTHER, SEEN), PhaseLoadState.OVER),
    ],
)
def test_load_state_follows_the_journal(tmp_path: Path, items: tuple[Item, ...], load: PhaseLoadState) -> None:
    run = replace(build_run_entry(tmp_path), journal_path=str(tmp_path / "j"))
    assert PhaseLoadTracker(run, "disk").poll_state() is PhaseLoadState.AWAITED
    (tmp_path / "j").write_bytes(encode_journal(items))
    assert PhaseLoadTracker(run, "disk").poll_state() is load


def test_partially_written_journal_is_resumed(tmp_path: Path) -> None:
    run = replace(build_run_entry(tmp_path), journal_path=str(tmp_path / "j"))
    content, tracker = encode_journal((START, SEEN)), PhaseLoadTracker(run, "disk")
    for end in range(0, len(content), 97):
        (tmp_path / "j").write_bytes(content[:end])
        assert tracker.poll_state() is not PhaseLoadState.ON
    (tmp_path / "j").write_bytes(content)
    assert tracker.poll_state() is PhaseLoadState.ON


def test_active_run_is_found(state: Path) -> None:
    assert find_active_run(state, "c") == ""
    assert find_active_run(state, "unknown") == ""
    write_run(state, START, SEEN)
    assert find_active_run(state, "c") == "r1"


def test_profiling_is_refused_while_load_is_being_killed(state: Path) -> None:
    write_run(state, START, SEEN, STOP)
    with pytest.raises(Refused, match=r"run r1 was stopped(.|\n)*stressor abort --run r1"):
        find_active_run(state, "c")
    lifeline.close_run(state, "c", "r1", time.time())
    assert find_active_run(state, "c") == ""


def test_profiling_waits_until_the_load_has_warmed_up(state: Path) -> None:
    """An old run whose load is not proven dead does not block the new one."""
    write_run(state, name="r0")
    threading.Timer(0.1, write_run, (state, START, SEEN)).start()
    started_s = time.monotonic()
    with wait_for_phase_load("disk", state, "c", poll_s=0.01) as run:
        assert run == "r1"
        assert time.monotonic() - started_s > 0.2


@pytest.mark.parametrize("items", [(), (START, SEEN, END)])
def test_a_run_past_its_deadline_is_not_waited_for(state: Path, items: tuple[Item, ...]) -> None:
    """The old run is still listed, because its load is not proven dead."""
    old = write_run(state, *items, name="r0")
    past = replace(old, started_unix_s=1.0e9, deadline_unix_s=1.1e9)
    lifeline.record_run(state, "c", past)
    with pytest.raises(Refused, match="no run started"), wait_for_disk_load(state, begin_s=0.05):
        pass


def test_killed_run_is_skipped_and_the_next_one_awaited(state: Path) -> None:
    killed = write_run(state, START, SEEN, name="r0")
    os.utime(killed.journal_path, (1.0e9, 1.0e9))
    threading.Timer(0.1, write_run, (state, START, SEEN)).start()
    with wait_for_disk_load(state) as run:
        assert run == "r1"


def wait_for_disk_load(state: Path, begin_s: float = 5.0) -> AbstractContextManager[str]:
    return wait_for_phase_load("disk", state, "c", poll_s=0.01, start_timeout_s=begin_s)


def test_a_run_that_is_stopped_while_it_warms_up_is_not_profiled(state: Path) -> None:
    slow = build_effect_item(1.0, fx.StartLoad(replace(STEP, warm_up_s=1.0), 1.0))
    write_run(state, slow, SEEN)
    threading.Timer(0.1, write_run, (state, slow, SEEN, STOP)).start()
    with pytest.raises(Refused, match="was stopped"), wait_for_disk_load(state):
        pass


@pytest.mark.parametrize("then", [(PROVE,), (STOP,), (PROVE, START, SEEN)])
def test_load_that_ends_during_the_recording_is_refused(state: Path, then: tuple[Item, ...]) -> None:
    """Part of the recording was idle, even if the next step of the same phase has started."""
    write_run(state, START, SEEN)
    with pytest.raises(Refused, match="ended while profiles were recorded"), wait_for_disk_load(state):
        write_run(state, START, SEEN, *then)


@pytest.mark.parametrize(("items", "message"), [((STOP,), "was stopped"), ((END,), "no remaining load")])
def test_run_without_the_phase_ends_the_wait(state: Path, items: tuple[Item, ...], message: str) -> None:
    write_run(state, OTHER, SEEN, *items)
    with pytest.raises(Refused, match=message), wait_for_disk_load(state):
        pass


def test_wait_times_out_if_no_run_starts(state: Path) -> None:
    with pytest.raises(Refused, match="no run started"), wait_for_disk_load(state, begin_s=0.05):
        pass
