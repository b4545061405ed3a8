"""Profiling waits for the load of a phase, and is refused while a run is being stopped."""

import os
import threading
import time
from contextlib import AbstractContextManager
from dataclasses import replace
from pathlib import Path

import pytest

from stressor import lifeline
from stressor.cli.profile_when import Follower, Load, load_of, run_on
from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.errors import Refused
from stressor.lifeline import RunEntry
from stressor.model import StopReason
from tests.report.journals import PLAN, STEP, Item, build_effect_item, build_event_item, encode_journal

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


def entry(folder: Path, name: str = "r1") -> RunEntry:
    now_s = time.time()
    return RunEntry(name, now_s, now_s + 600, str(folder / f"{name}.jsonl"), "n", None, ("cp1",))


def written(folder: Path, *items: Item, name: str = "r1") -> RunEntry:
    """Record a run in the lifeline file and write its journal."""
    run = entry(folder, name)
    Path(run.journal_path).write_bytes(encode_journal(items))
    lifeline.record_run(folder, "c", run)
    return run


@pytest.mark.parametrize(
    ("items", "load"),
    [
        ((), Load.AWAITED),
        ((START,), Load.BEGUN),
        ((START, UNSEEN), Load.BEGUN),
        ((START, SEEN), Load.ON),
        ((START, GRANT), Load.ON),
        ((START, SEEN, PROVE), Load.AWAITED),
        ((START, SEEN, OTHER, SEEN), Load.AWAITED),
        ((START, SEEN, STOP, START, SEEN), Load.STOPPED),
        ((START, SEEN, PROVE, END), Load.OVER),
        ((PLANNED, START, SEEN), Load.ON),
        ((PLANNED_OTHER, OTHER, SEEN), Load.OVER),
    ],
)
def test_a_journal_says_whether_a_phase_has_its_load(tmp_path: Path, items: tuple[Item, ...], load: Load) -> None:
    run = replace(entry(tmp_path), journal_path=str(tmp_path / "j"))
    assert Follower(run, "disk").look() is Load.AWAITED
    (tmp_path / "j").write_bytes(encode_journal(items))
    assert Follower(run, "disk").look() is load


def test_a_journal_is_read_on_wherever_it_was_cut(tmp_path: Path) -> None:
    run = replace(entry(tmp_path), journal_path=str(tmp_path / "j"))
    whole, follower = encode_journal((START, SEEN)), Follower(run, "disk")
    for end in range(0, len(whole), 97):
        (tmp_path / "j").write_bytes(whole[:end])
        assert follower.look() is not Load.ON
    (tmp_path / "j").write_bytes(whole)
    assert follower.look() is Load.ON


def test_the_run_that_is_on_is_named(state: Path) -> None:
    assert run_on(state, "c") == ""
    assert run_on(state, "unknown") == ""
    written(state, START, SEEN)
    assert run_on(state, "c") == "r1"


def test_nobody_is_profiled_while_load_is_killed(state: Path) -> None:
    written(state, START, SEEN, STOP)
    with pytest.raises(Refused, match=r"run r1 was stopped(.|\n)*stressor abort --run r1"):
        run_on(state, "c")
    lifeline.close_run(state, "c", "r1", time.time())
    assert run_on(state, "c") == ""


def test_profiles_wait_until_the_load_is_there_and_warm(state: Path) -> None:
    """An old run whose load is not proven dead does not block the new one."""
    written(state, name="r0")
    threading.Timer(0.1, written, (state, START, SEEN)).start()
    began_s = time.monotonic()
    with load_of("disk", state, "c", look_s=0.01) as run:
        assert run == "r1"
        assert time.monotonic() - began_s > 0.2


@pytest.mark.parametrize("items", [(), (START, SEEN, END)])
def test_a_run_past_its_deadline_is_not_waited_for(state: Path, items: tuple[Item, ...]) -> None:
    """The old run is still listed, because its load is not proven dead."""
    old = written(state, *items, name="r0")
    past = replace(old, started_unix_s=1.0e9, deadline_unix_s=1.1e9)
    lifeline.record_run(state, "c", past)
    with pytest.raises(Refused, match="no run started"), awaited(state, begin_s=0.05):
        pass


def test_a_run_that_was_killed_has_no_load_whatever_it_wrote_last(state: Path) -> None:
    killed = written(state, START, SEEN, name="r0")
    os.utime(killed.journal_path, (1.0e9, 1.0e9))
    threading.Timer(0.1, written, (state, START, SEEN)).start()
    with awaited(state) as run:
        assert run == "r1"


def awaited(state: Path, begin_s: float = 5.0) -> AbstractContextManager[str]:
    return load_of("disk", state, "c", look_s=0.01, begin_s=begin_s)


def test_a_run_that_is_stopped_while_it_warms_up_is_not_profiled(state: Path) -> None:
    slow = build_effect_item(1.0, fx.StartLoad(replace(STEP, warm_up_s=1.0), 1.0))
    written(state, slow, SEEN)
    threading.Timer(0.1, written, (state, slow, SEEN, STOP)).start()
    with pytest.raises(Refused, match="was stopped"), awaited(state):
        pass


@pytest.mark.parametrize("then", [(PROVE,), (STOP,), (PROVE, START, SEEN)])
def test_a_load_that_ends_meanwhile_is_none_to_compare(state: Path, then: tuple[Item, ...]) -> None:
    """Part of the recording was idle, even if the next step of the same phase has started."""
    written(state, START, SEEN)
    with pytest.raises(Refused, match="ended while profiles were recorded"), awaited(state):
        written(state, START, SEEN, *then)


@pytest.mark.parametrize(("items", "message"), [((STOP,), "was stopped"), ((END,), "no remaining load")])
def test_a_run_without_that_load_ends_the_wait(state: Path, items: tuple[Item, ...], why: str) -> None:
    written(state, OTHER, SEEN, *items)
    with pytest.raises(Refused, match=why), awaited(state):
        pass


def test_where_no_run_begins_the_wait_ends(state: Path) -> None:
    with pytest.raises(Refused, match="no run started"), awaited(state, begin_s=0.05):
        pass
