"""The live screen, rendered from journals."""

from dataclasses import replace
from functools import cache

import pytest
from syrupy.assertion import SnapshotAssertion

from stressor.base.model.outcomes import HostProof, HostState, StopReason
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.journal.records import JournalRecord
from stressor.lab.simulation.incident import create_incident, to_journal_records
from stressor.load.run.watch.terminal import encode_frame
from stressor.measure.report.builder import build_report
from stressor.measure.report.live.tui.render import LineStyle, ScreenLine, Viewport, render_frame, render_progress_line
from stressor.measure.report.live.tui.state import DashboardState
from tests.support import journals
from tests.support.paths import ROOT


@cache
def load_incident_records() -> tuple[JournalRecord, ...]:
    sim = create_incident("r1")
    assert sim.run() == 99
    return tuple(to_journal_records(sim))


def build_state_at(now_s: float) -> DashboardState:
    dashboard = DashboardState()
    dashboard.apply_records(record for record in load_incident_records() if record.t <= now_s)
    return dashboard


def render_screen(items: list[journals.Item], now_s: float) -> str:
    dashboard = DashboardState()
    dashboard.apply_records(journals.build_journal(items).records)
    return "\n".join(line.text for line in render_frame(journals.HEADER, dashboard, now_s, Viewport()))


@pytest.mark.parametrize(("now_s", "size"), [(1.0, (80, 24)), (12.0, (80, 24)), (14.3, (80, 24)), (12.0, (50, 12))])
def test_incident_frames_match_snapshot(snapshot: SnapshotAssertion, now_s: float, size: tuple[int, int]) -> None:
    lines = render_frame(journals.HEADER, build_state_at(now_s), now_s, Viewport(*size, "keys"))
    progress_line = render_progress_line(journals.HEADER, build_state_at(now_s), now_s)
    assert "\n".join([*(line.text for line in lines), progress_line]) == snapshot


def test_frame_fits_any_terminal_and_keeps_the_worst_gate() -> None:
    dashboard = build_state_at(12.0)
    for columns in (2, 20, 40, 72, 73, 80, 300):
        for count in (1, 2, 5, 8, 12, 24):
            lines = render_frame(journals.HEADER, dashboard, 12.0, Viewport(columns, count, "keys", wide=True))
            assert len(lines) <= count
            assert max(len(line.text) for line in lines) < columns
            assert columns < 40 or count < 8 or any("OVER" in line.text for line in lines)


def test_warning_gates_have_their_own_heading() -> None:
    lines = [line.text for line in render_frame(journals.HEADER, build_state_at(12.0), 12.0, Viewport())]
    stops, warns = (next(n for n, line in enumerate(lines) if f"{verb} if" in line) for verb in ("stops", "warns"))
    assert lines[stops + 1].startswith("etcd_")
    assert [line[:4] for line in lines[warns + 1 : warns + 4]] == ["psi_", "psi_", ""]


def test_only_sparklines_use_block_elements() -> None:
    plain, blocks = (
        "\n".join(line.text for line in render_frame(journals.HEADER, build_state_at(12.0), 12.0, view))
        for view in (Viewport(), Viewport(blocks=True))
    )
    changed = {pair for pair in zip(plain, blocks, strict=True) if pair[0] != pair[1]}
    assert {("_", "\N{LOWER ONE EIGHTH BLOCK}"), ("#", "\N{FULL BLOCK}")} <= changed
    assert ("etcd_wal_fsync_p99_s" in blocks, "mgmt-1" in blocks, "[###" in blocks) == (True,) * 3


def test_a_simulated_run_says_so_in_every_frame() -> None:
    header = replace(journals.HEADER, argv=("stressor", "demo", "--simulated"), reason="no real host")
    assert render_frame(header, build_state_at(1.0), 1.0, Viewport())[1].text == "no real host"


def test_i4_a_run_that_is_silent_is_neither_armed_nor_ok() -> None:
    output = render_screen(journals.build_loading_run(), 30.0)
    assert ("SILENT" in output, "STALE" in output, "stressor abort" in output) == (True,) * 3
    assert ("GUARDS READY" in output, " ok" in output, "left" in output) == (False,) * 3


def test_one_silent_guard_among_hundreds_is_named() -> None:
    hosts = tuple(f"n{n}" for n in range(200))
    items: list[journals.Item] = [(0.0, "note.Plan", replace(journals.PLAN, guarded=hosts))]
    items += [journals.build_event_item(ev.GuardArmed(1.0, host, ())) for host in hosts]
    assert "GUARDS READY" in render_screen(items, 2.0)
    items += [journals.build_event_item(ev.GuardAcknowledged(5.0, host, "beat", 0.01)) for host in hosts[:-1]]
    output = render_screen(items, 5.0)
    assert "GUARD MISSING" in output
    assert "LIFELINE  n199 SILENT" in output
    assert "+194 more" in output


def test_i5_host_without_proof_is_not_shown_as_clean() -> None:
    assert "PROOF     far1 not yet  node1 STOPPED" in render_screen(journals.build_stopping_run(), 13.0)
    requested_again = [*journals.build_stopping_run(), journals.build_effect_item(13.0, fx.ProveClean(("node1",)))]
    assert "PROOF     node1 not yet" in render_screen(requested_again, 13.0)


def test_control_characters_from_hosts_are_escaped() -> None:
    output = render_screen(journals.build_unproven_run(), 43.0)
    assert "fio\\x1b[2J" in output
    assert output.replace("\n", "").isprintable()


def test_state_does_not_grow_with_run_length() -> None:
    dashboard = DashboardState()
    dashboard.apply_records(
        journals.build_journal(
            [*journals.build_loading_run(), *(journals.build_sample_item(12.0 + n, 0.0) for n in range(500))]
        ).records
    )
    assert [len(values) for values in dashboard.recent_values.values()] == [61]


def test_no_color_variable_disables_colors() -> None:
    lines = [ScreenLine("STOP", LineStyle.ERROR)]
    assert "31m" in encode_frame(lines, {})
    assert encode_frame(lines, {"NO_COLOR": "1"}) == "\x1b[HSTOP\x1b[J"


def test_frame_text_is_neither_markup_nor_wrapped() -> None:
    text = "[red]node1[/nothing] :fire: 12 " + "x" * 90
    assert encode_frame([ScreenLine(text), ScreenLine("")], {}) == f"\x1b[H{text}\x1b[0K\r\n\x1b[J"


def test_i5_answer_to_earlier_request_is_not_a_proof() -> None:
    items = [
        *journals.build_stopping_run(),
        journals.build_event_item(ev.HostProven(13.0, HostProof("far1", HostState.CLEAN, took_s=5))),
    ]
    assert "PROOF     far1 not yet" in render_screen(items, 13.0)
    assert [item.host for item in build_report(journals.build_journal(items)).proofs if not item.proven] == ["far1"]


def test_i5_end_without_proof_shows_not_proven_dead() -> None:
    assert "NOT PROVEN DEAD" in render_screen(journals.build_unproven_run(), 43.0).splitlines()[1]


def test_screen_in_docs_matches_rendered_frame() -> None:
    lines = render_frame(journals.HEADER, build_state_at(12.0), 12.0, Viewport())[1:]
    assert "\n".join(line.text for line in lines) in (ROOT / "docs" / "running.md").read_text()


def test_remaining_time_includes_step_overhead() -> None:
    """Three steps of 60 s remain. Each takes 4 s to start and to prove, and the run 20 s to end."""
    steps = [
        replace(journals.STEP, index=n, phase=phase, params={"size": "1MiB", "jobs": n})
        for n, phase in enumerate(("one", "two", "two", "three"))
    ]
    items: list[journals.Item] = [(0.0, "note.Plan", replace(journals.PLAN, steps=tuple(steps)))]
    items += [journals.build_effect_item(70.0 * n, fx.StartLoad(steps[n], 0.0)) for n in range(2)]
    output = render_screen(items, 70.0)
    assert "left about 3:32 (phase 2:08)" in output
    assert "done  one 1:10\nnext  three" in output
    assert "starting  fio_jobs=1 size=1MiB" in output
    assert "START two on node1, node2  fio_jobs=1" in output


@pytest.mark.parametrize("state", [HostState.UNVERIFIED, HostState.SURVIVORS])
def test_cleanup_shows_only_proofs_that_report_survivors(state: HostState) -> None:
    output = render_screen([*journals.build_passed_run()[:-3], journals.build_proof_item(67.9, "far1", state)], 68.0)
    assert ("proof far1" in output) is (state is HostState.SURVIVORS)


def test_long_abort_reason_is_shown_in_full() -> None:
    stop = fx.StopLoad(StopReason.THRESHOLD, f"{'a long word ' * 10}the-end", None)
    proofs = [journals.build_proof_item(13.0 + n / 100, f"n{n}", HostState.STOPPED, 1) for n in range(30)]
    assert "the-end" in render_screen(
        [*journals.build_loading_run(), journals.build_effect_item(12.0, stop), *proofs], 14.0
    )
