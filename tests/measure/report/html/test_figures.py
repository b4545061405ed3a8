"""The chart of each kind of phase."""

from dataclasses import replace

import pytest

from stressor.base.common.results import Measurement, PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.measure.report.formats.html.figures import build_phase_charts
from stressor.measure.report.formats.html.plots import BarChart, LineChart, build_axis, build_time_axis
from tests.support import capacity_results as results


def get_line_chart(phase: PhaseResult) -> LineChart:
    (chart,) = build_phase_charts(phase)
    assert isinstance(chart, LineChart)
    return chart


def test_curve_has_a_line_per_server_with_the_knee_and_the_limit() -> None:
    chart = get_line_chart(results.CPU)
    assert [name for name, _ in chart.lines] == ["cp-a", "cp-b", "cp-c"]
    assert chart.band is not None
    assert chart.limit is not None
    assert (chart.band.start, chart.band.value, chart.limit.value) == (2.5, 3.0, pytest.approx(0.021))


def test_ramp_without_the_probe_is_drawn_from_its_measurements() -> None:
    points = (
        Measurement(f"at {n} cores: apiserver_readyz_p50_s", s, "") for n, s in {0: 0.01, 1: None, 2: 0.05}.items()
    )
    knee = Measurement("knee_cores", 2.0, "", low=0.5, high=2.0)
    chart = get_line_chart(PhaseResult("p", "cpu", Verdict.PASS, "", measurements=(knee, *points)))
    assert [(point.x, point.y) for point in chart.lines[0][1]] == [(0.0, 0.01), (2.0, 0.05)]
    assert chart.band is not None
    assert chart.band.label == "knee: between 0.5 and 2 cores"


def test_startup_curve_has_its_limit_and_the_watch_replaces_the_timestamps() -> None:
    stamps = Measurement("kubelet_p50_s", 0.0, "stamps")
    curve, stages = build_phase_charts(replace(results.DENSITY, measurements=(stamps, *results.DENSITY.measurements)))
    assert curve.limit is not None
    assert isinstance(stages, BarChart)
    assert (curve.limit.value, [len(bars) for _, bars in stages.groups]) == (5.0, [3, 3])
    (stages,) = build_phase_charts(replace(results.DENSITY, measurements=(stamps,), curve=()))
    assert isinstance(stages, BarChart)
    assert stages.groups[0][1][0].text == "under 1 s"


def test_soak_is_drawn_over_time() -> None:
    assert [label for _, label in get_line_chart(results.SOAK).x.ticks] == ["0:00", "10:00", "20:00", "30:00"]


@pytest.mark.parametrize(
    ("phase", "title", "values"),
    [
        (results.PLACEMENT, "Leader against follower", ["2.05x"]),
        (results.DENSITY, "Pod start-up by stage", ["80 ms", "112 ms", "144 ms", "1.9 s", "2.66 s", "3.42 s"]),
        (results.NETWORK, "Overlay against underlay", ["10.1 Gbit/s", "7.07 Gbit/s"]),
        (results.FSYNC, "fsync distribution", ["1.8 ms", "4 ms", "6.2 ms", "14 ms"]),
    ],
)
def test_bars_show_the_measurements_and_unknown_values_give_no_chart(phase, title, values) -> None:
    (chart,) = build_phase_charts(phase := replace(phase, curve=()))
    assert isinstance(chart, BarChart)
    assert (chart.title, [bar.text for _, bars in chart.groups for bar in bars]) == (title, values)
    unknown = tuple(replace(item, value=None) for item in phase.measurements)
    assert build_phase_charts(replace(phase, measurements=unknown)) == []


def test_ticks_fall_on_round_values() -> None:
    assert [label for _, label in build_time_axis(15.3).ticks] == ["0:00", "0:05", "0:10", "0:15"]
    assert [label for _, label in build_axis(0.7, "{:g}".format).ticks] == ["0", "0.2", "0.4", "0.6", "0.8"]
    assert build_axis(0.0, str).end == 1.0
