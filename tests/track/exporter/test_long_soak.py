"""The exporter and `watch` catch up with a long soak from its summaries, and show what its rows would."""

from dataclasses import replace

import pytest
from prometheus_client import generate_latest

from stressor.engine.controller import events as ev
from stressor.engine.journal import sections
from stressor.engine.journal.unpacking import RowDecoder
from stressor.load.run.watch.terminal import RunFollower
from stressor.measure.report.live.state import RunStatusTail
from stressor.measure.report.live.tui.render import Viewport
from stressor.track.exporter.collector import add_live_metrics
from stressor.track.exporter.families import MetricFamilies
from tests.engine.journal.test_summaries import write_soak
from tests.support.exposition import parse_exposition

pytestmark = pytest.mark.slow

LENGTH_S = 1400


def add_misses(window):
    """Periods of one miss on all servers, and two equal outages, of which one crosses a summary's end."""
    if window.server == "cp1" and (300 <= window.from_s < 325 or 700 <= window.from_s < 725):
        return replace(window, counts=(), timeouts=3)
    if window.server == "cp2" and window.from_s == 400:
        return replace(window, counts=(), skipped=3)
    return add_single_misses(window)


def add_single_misses(window):
    is_missed = (window.from_s + int(window.server[-1]) * 5) % 17 == 0 and window.verb == "write"
    return replace(window, errors=1) if is_missed else window


def read_views(path, parts):
    """Poll after each part of the journal. Return the metrics and the screen."""
    tail, follower, families = RunStatusTail(path), RunFollower(path), MetricFamilies()
    for part in parts:
        path.write_bytes(part)
        status = tail.poll_status()
        follower.poll_journal()
    add_live_metrics(families, status, LENGTH_S, True)
    follower.now_s = LENGTH_S
    return parse_exposition(generate_latest(families).decode()), follower.render_frame(Viewport(120, 60))


@pytest.mark.parametrize("change_window", [add_misses, add_single_misses])
def test_summaries_give_the_same_metrics_and_screen_from_fewer_rows(tmp_path, monkeypatch, change_window):
    extra = {500: ev.GuardLost(500, "cp2", "closed")}
    content = write_soak(tmp_path / "whole", LENGTH_S, change_window=change_window, extra=extra).read_bytes()
    running = content[: content.rindex(b"\n", 0, content.index(b"event.LoadFinished")) + 1]
    unpacked, unpack_line = [], RowDecoder.unpack_line
    monkeypatch.setattr(RowDecoder, "unpack_line", lambda *args: unpacked.append(1) or unpack_line(*args))
    expected = read_views(tmp_path / "rows", [running])
    all_lines = len(unpacked)
    unpacked.clear()
    monkeypatch.setattr(sections, "MIN_SUMMARIES", 1)
    assert read_views(tmp_path / "summaries", [running[:-5000], running]) == expected
    assert len(unpacked) < all_lines / 2
    assert any("worst_miss" in str(series) for series in expected[0])
