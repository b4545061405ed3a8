"""Tolerated gaps, short parts and lost hosts in a soak's verdict. The runs are imitated."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import StopReason
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.objective.windows import list_pauses_s
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.measure.report.formats.headline_text import render_headline
from stressor.measure.report.results.headline import build_headline
from stressor.measure.workloads.base.analysis import PhaseEvidence, Silence
from tests.support.journals import build_effect_item, build_event_item
from tests.support.soak_parts import START_S, ImitatedSoak

CONTROL_PLANE, WORKER = "n1", "n2"
OPERATOR = fx.StopLoad(StopReason.OPERATOR, "Ctrl-C")


@pytest.fixture
def soak(tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    return ImitatedSoak(tmp_path)


def build_gap(host, from_s, to_s):
    return build_effect_item(START_S + to_s, fx.RecordSilence(host, START_S + from_s, START_S + to_s))


def build_misses(at_s, server=CONTROL_PLANE, **misses):
    window = ProbeWindow(server, ProbeVerb.WRITE, START_S + at_s, START_S + at_s + 1, (), **misses)
    return build_event_item(ev.ProbeMeasured(window.to_s, (window,)))


def lose_control_plane(soak, failing, extra=()):
    stop = fx.StopLoad(StopReason.GUARD_LOST, "no answer", silent_hosts=(CONTROL_PLANE,), last_contact_s=START_S + 397)
    answer = build_event_item(ev.GuardAcknowledged(START_S + 400.1, WORKER, "kill", 0.1))
    soak.run(soak_for="10m", end=stop, after_s=400, failing=failing, extra=[answer, *extra])


def render_text(report):
    return " ".join(" ".join(render_headline(build_headline(report))).split())


@pytest.mark.parametrize("from_s", [100, 400, 595], ids=["first window", "summarized window", "across two windows"])
@pytest.mark.parametrize(
    ("host", "failing_s", "errors", "exit_code"),
    [
        pytest.param(CONTROL_PLANE, 14, 0, 0, id="timeouts in the gap"),
        pytest.param(WORKER, 14, 0, 7, id="another host's gap"),
        pytest.param(CONTROL_PLANE, 22, 0, 7, id="timeouts outlast the gap"),
        pytest.param(CONTROL_PLANE, 14, 1, 0, id="one error"),
        pytest.param(CONTROL_PLANE, 14, 25, 7, id="many errors"),
    ],
)
def test_gap_excuses_only_timeouts_of_its_server(soak, from_s, host, failing_s, errors, exit_code):
    extra = [build_gap(host, from_s, from_s + 12), build_misses(from_s + 2, errors=errors)]
    report = soak.run(soak_for="20m", failing=range(from_s, from_s + failing_s), extra=extra)
    assert report.exit_code == exit_code, report.phases[0].reasons
    (server,) = report.phases[0].requests.servers
    assert server.failed == errors
    assert server.sent - server.missed == 6 * (1200 - failing_s)


def test_pause_beyond_close_gaps_stays_unmeasured():
    phase = PhaseEvidence("soak", "soak", (), {}, silences=(Silence(WORKER, 10, 15), Silence(WORKER, 16, 20)))
    assert list_pauses_s((), (0, 30), phase.list_gap_spans(WORKER)) == [14]


@pytest.mark.parametrize(
    ("soak_for", "hosts", "exit_code"),
    [
        ("5m", [WORKER] * 3, 0),
        ("5m", [WORKER] * 4, 6),
        ("5m", [WORKER, CONTROL_PLANE] * 3, 0),
        ("70m", [WORKER] * 4, 0),
    ],
)
def test_gaps_of_one_host_above_the_limit_are_inconclusive(soak, soak_for, hosts, exit_code):
    gaps = [build_gap(host, 30 * number, 30 * number + 10) for number, host in enumerate(hosts, 1)]
    report = soak.run(soak_for=soak_for, extra=gaps)
    assert report.exit_code == exit_code
    assert ("n2 was silent for 40.0 s of the load (limit 30.0 s)" in render_text(report)) == bool(exit_code)


@pytest.mark.parametrize(("hang_s", "exit_code"), [(2, 0), (6, 6)])
def test_timeouts_around_short_gaps_count_towards_the_limit(soak, hang_s, exit_code):
    gaps, failing = [], []
    for from_s in range(20, 220, 20):
        gaps.append(build_gap(CONTROL_PLANE, from_s, from_s + 2))
        failing += range(from_s, from_s + hang_s)
    assert soak.run(soak_for="5m", failing=failing, extra=gaps).exit_code == exit_code


def test_default_report_lists_the_gaps_of_every_part(soak):
    gaps = [build_gap(WORKER, 20, 27), build_gap(CONTROL_PLANE, 40, 45)]
    soak.run(soak_for="5m", tolerate_silence="15s", end=OPERATOR, after_s=100, failing=range(40, 45), extra=gaps)
    report = soak.run("r1", extra=[build_gap(WORKER, 20, 23)])
    text = render_text(report)
    assert report.exit_code == 0
    assert "run r1: 2 gaps in contact, 12 s in total (requests not measured: 30): n2 at" in text
    assert "UTC for 7 s, n1 at" in text
    assert "run r2: 1 gap in contact: n2 at" in text
    assert text.count("silence is tolerated for 15 s; load may outlive a lost connection by about 17 s") == 1


@pytest.mark.parametrize(
    ("soak_for", "misses", "exit_code"),
    [
        ("10m", {"timeouts": 18}, 0),
        ("10m", {"timeouts": 19}, 7),
        ("10m", {"timeouts": 10, "skipped": 10}, 6),
        ("2m", {"timeouts": 8}, 7),
    ],
)
def test_short_part_has_the_allowance_of_a_full_window(soak, soak_for, misses, exit_code):
    soak.run(soak_for=soak_for, end=OPERATOR, after_s=100, extra=[build_misses(50, **misses)])
    assert soak.run("r1").exit_code == exit_code


def test_short_last_part_has_the_allowance_of_a_full_window(soak):
    soak.run(soak_for="6m", end=OPERATOR, after_s=300)
    assert soak.run("r1", failing=(20, 21)).exit_code == 0


def test_soak_that_lost_its_probe_passes_when_resumed(soak):
    stop = replace(OPERATOR, reason=StopReason.PROBE_LOST, last_contact_s=START_S + 50)
    soak.run(soak_for="3m", end=stop, after_s=60)
    assert soak.run("r1").exit_code == 0


@pytest.mark.parametrize(
    ("boot_id", "extra", "exit_code"),
    [
        pytest.param("first", [], 0, id="same boot"),
        pytest.param("second", [], 6, id="rebooted"),
        pytest.param("-", [], 6, id="unknown boot"),
        pytest.param("first", [build_misses(20, timeouts=1)], 0, id="miss long before"),
        pytest.param("first", [build_misses(350, timeouts=1)], 6, id="miss shortly before"),
        pytest.param("first", [build_misses(398, errors=1)], 6, id="error after the last contact"),
        pytest.param("first", [build_misses(20, skipped=50)], 6, id="inconclusive window"),
    ],
)
@pytest.mark.slow
def test_unchanged_boot_id_clears_only_the_suspected_crash(soak, boot_id, extra, exit_code):
    second_server = []
    for at_s in range(START_S + 400):
        window = ProbeWindow(WORKER, ProbeVerb.WRITE, at_s, at_s + 1, count_by_bucket([0.02] * 6))
        second_server.append(build_event_item(ev.ProbeMeasured(window.to_s, (window,))))
    lose_control_plane(soak, range(397, 400), [*second_server, *extra])
    soak.boot_ids[CONTROL_PLANE] = boot_id
    soak.run("r1", end=OPERATOR, after_s=30)
    report = soak.run("r2")
    assert report.exit_code == exit_code
    assert "--for 1h" not in render_text(report) or exit_code == 0


@pytest.mark.parametrize(("failing", "exit_code"), [((), 0), (range(397, 400), 6)])
def test_unchanged_boot_id_does_not_clear_a_hang_of_every_api_server(soak, failing, exit_code):
    lose_control_plane(soak, failing)
    assert soak.run("r1").exit_code == exit_code
