"""The live screen, rendered from journals."""

from dataclasses import replace
from functools import cache

import pytest
from syrupy.assertion import SnapshotAssertion

from stressor.cli.live.terminal import encode_frame
from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.journal import JournalRecord
from stressor.model import HostProof, HostState, StopReason
from stressor.report.fold import fold
from stressor.report.screen.board import Board
from stressor.report.screen.frame import Line, Tone, View, frame, heartbeat
from stressor.testing.incident import incident
from stressor.testing.recorded import records
from tests.paths import ROOT
from tests.report import journals as j


@cache
def story() -> tuple[JournalRecord, ...]:
    sim = incident("r1")
    assert sim.run() == 99
    return tuple(records(sim))


def board_at(now_s: float) -> Board:
    board = Board()
    board.take(record for record in story() if record.t <= now_s)
    return board


def screen(items: list[j.Item], now_s: float) -> str:
    board = Board()
    board.take(j.build_journal(items).records)
    return "\n".join(line.text for line in frame(j.HEADER, board, now_s, View()))


@pytest.mark.parametrize(("now_s", "size"), [(1.0, (80, 24)), (12.0, (80, 24)), (14.3, (80, 24)), (12.0, (50, 12))])
def test_the_incident(snapshot: SnapshotAssertion, now_s: float, size: tuple[int, int]) -> None:
    lines = frame(j.HEADER, board_at(now_s), now_s, View(*size, "keys"))
    beat = heartbeat(j.HEADER, board_at(now_s), now_s)
    assert "\n".join([*(line.text for line in lines), beat]) == snapshot


def test_it_fits_any_terminal_and_keeps_the_worst_gate() -> None:
    board = board_at(12.0)
    for columns in (2, 20, 40, 72, 73, 80, 300):
        for count in (1, 2, 5, 8, 12, 24):
            lines = frame(j.HEADER, board, 12.0, View(columns, count, "keys", wide=True))
            assert len(lines) <= count
            assert max(len(line.text) for line in lines) < columns
            assert columns < 40 or count < 8 or any("OVER" in line.text for line in lines)


def test_i4_a_run_that_is_silent_is_neither_armed_nor_ok() -> None:
    shown = screen(j.build_loading_run(), 30.0)
    assert ("SILENT" in shown, "STALE" in shown, "stressor abort" in shown) == (True,) * 3
    assert ("GUARDS READY" in shown, " ok" in shown, "left" in shown) == (False,) * 3


def test_one_silent_guard_among_hundreds_is_named() -> None:
    hosts = tuple(f"n{n}" for n in range(200))
    items: list[j.Item] = [(0.0, "note.Plan", replace(j.PLAN, guarded=hosts))]
    items += [j.build_event_item(ev.GuardArmed(1.0, host, ())) for host in hosts]
    assert "GUARDS READY" in screen(items, 2.0)
    items += [j.build_event_item(ev.GuardAcknowledged(5.0, host, "beat", 0.01)) for host in hosts[:-1]]
    shown = screen(items, 5.0)
    assert "GUARD MISSING" in shown
    assert "LIFELINE  n199 SILENT" in shown
    assert "+194 more" in shown


def test_i5_a_host_without_a_word_is_not_shown_as_clean() -> None:
    assert "PROOF     far1 not yet  node1 STOPPED" in screen(j.build_stopping_run(), 13.0)
    again = [*j.build_stopping_run(), j.build_effect_item(13.0, fx.ProveClean(("node1",)))]
    assert "PROOF     node1 not yet" in screen(again, 13.0)


def test_what_hosts_say_moves_no_cursor() -> None:
    shown = screen(j.build_unproven_run(), 43.0)
    assert "fio\\x1b[2J" in shown
    assert shown.isascii()
    assert "\x1b" not in shown


def test_a_board_does_not_grow_with_its_run() -> None:
    board = Board()
    board.take(
        j.build_journal([*j.build_loading_run(), *(j.build_sample_item(12.0 + n, 0.0) for n in range(500))]).records
    )
    assert [len(past) for past in board.past.values()] == [61]


def test_no_color_means_none() -> None:
    lines = [Line("STOP", Tone.BAD)]
    assert "31m" in encode_frame(lines, {})
    assert encode_frame(lines, {"NO_COLOR": "1"}) == "\x1b[HSTOP\x1b[J"


def test_i5_an_answer_to_an_earlier_order_is_no_proof() -> None:
    items = [
        *j.build_stopping_run(),
        j.build_event_item(ev.HostProven(13.0, HostProof("far1", HostState.CLEAN, took_s=5))),
    ]
    assert "PROOF     far1 not yet" in screen(items, 13.0)
    assert [one.host for one in fold(j.build_journal(items)).proofs if not one.proven] == ["far1"]


def test_i5_an_end_without_proof_is_not_just_an_end() -> None:
    assert "NOT PROVEN DEAD" in screen(j.build_unproven_run(), 43.0).splitlines()[1]


def test_the_screen_in_the_docs_is_the_real_one() -> None:
    lines = frame(j.HEADER, board_at(12.0), 12.0, View())[1:]
    assert "\n".join(line.text for line in lines) in (ROOT / "docs" / "watch.md").read_text()


def test_what_is_left_counts_what_steps_took_beyond_their_plan() -> None:
    """Steps of 60 s; the first has taken 70."""
    steps = [
        replace(j.STEP, index=n, phase=phase, params={"size": "1MiB", "jobs": n})
        for n, phase in enumerate(("one", "two", "two", "three"))
    ]
    items: list[j.Item] = [(0.0, "note.Plan", replace(j.PLAN, steps=tuple(steps)))]
    items += [j.build_effect_item(70.0 * n, fx.StartLoad(steps[n], 0.0)) for n in range(2)]
    shown = screen(items, 70.0)
    assert "left 3:20 (phase 2:10)" in shown
    assert "done  one 1:10\nnext  three" in shown
    assert "starting  jobs=1 size=1MiB" in shown
    assert "START two on node1, node2  jobs=1" in shown


@pytest.mark.parametrize("state", [HostState.UNVERIFIED, HostState.SURVIVORS])
def test_during_the_clean_up_only_what_takes_a_proof_back_is_told(state: HostState) -> None:
    shown = screen([*j.build_passed_run()[:-3], j.build_proof_item(67.9, "far1", state)], 68.0)
    assert ("proof far1" in shown) is (state is HostState.SURVIVORS)


def test_a_long_reason_for_an_abort_is_told_to_its_end() -> None:
    stop = fx.StopLoad(StopReason.THRESHOLD, f"{'a long word ' * 10}the-end", None)
    proofs = [j.build_proof_item(13.0 + n / 100, f"n{n}", HostState.STOPPED, 1) for n in range(30)]
    assert "the-end" in screen([*j.build_loading_run(), j.build_effect_item(12.0, stop), *proofs], 14.0)
