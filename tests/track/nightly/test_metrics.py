"""`stressor nightly --metrics`: Prometheus results are stored and evaluated like other measurements."""

import json
from collections.abc import Iterator
from contextlib import chdir
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.access.prometheus.client import create_prometheus_client
from stressor.access.prometheus.profile import load_metrics_profile
from stressor.access.prometheus.query import NO_SERIES, QueryResult, SeriesStats
from stressor.access.state.lifeline import get_journal_path
from stressor.base.errors import ConfigError, JournalError
from stressor.base.stats.changepoint import WorseDirection
from stressor.load.run.child_process import ChildRunResult
from stressor.track.history.cli import history
from stressor.track.history.model import summarize_query
from stressor.track.history.service import load_run_from_journal
from stressor.track.nightly import metrics
from stressor.track.nightly import render as nightly_render
from stressor.track.nightly import result as nightly_result
from stressor.track.nightly.cli import nightly_command
from stressor.track.nightly.result import NightlyResult
from stressor.track.nightly.service import evaluate_nightly_run
from stressor.track.regression.cli import changepoints_command
from stressor.track.regression.metrics import find_metric
from stressor.track.regression.overrides import RuleOverrides
from tests.support.fake_prometheus import FakePrometheus, load_recorded_response, serve_prometheus
from tests.support.nightly_runs import FIRST_START_S, build_journal_with_iops, write_journal
from tests.track.nightly.test_rerun import FAKE_RUN_SCRIPT

PROFILE = """\
profile: small
step: 2s
queries:
  - {name: kubelet_cpu_cores, query: cpu, instant: true, worse: higher}
"""
CPU = "disk/prom_highest_kubelet_cpu_cores"


def build_vector_response(*values: float) -> tuple[int, bytes]:
    series = [{"metric": {"node": f"n{n}"}, "value": [1.0, str(v)]} for n, v in enumerate(values)]
    data = {"resultType": "vector", "result": series}
    return 200, json.dumps({"status": "success", "data": data}).encode()


@dataclass
class NightlyFixture:
    folder: Path
    server: FakePrometheus

    @property
    def env(self) -> dict[str, str]:
        return {"STRESSOR_STATE": str(self.folder), "STRESSOR_CONFIG": "/dev/null"}

    def build_options(self, *phases: str) -> metrics.NightlyMetricsOptions:
        profile = load_metrics_profile(self.folder / "small.yaml", {})
        return metrics.NightlyMetricsOptions(profile, create_prometheus_client(self.server.url), phases)

    def run_night(self, day: int, answer: tuple[int, bytes], *phases: str) -> NightlyResult:
        ran = ChildRunResult(0, f"r{day:02}", 60.0)
        write_journal(self.folder, ran.run, build_journal_with_iops(812.5 + day % 3), FIRST_START_S + 86400 * day)
        self.server.responses = {"cpu": answer}
        unmeasured = metrics.query_run_metrics(self.build_options(*phases), self.env, ran)
        store_path, rules = str(self.folder / "history.db"), RuleOverrides.from_options((), (), 0.0001)
        return replace(evaluate_nightly_run(ran, store_path, rules, (), self.env), unmeasured=unmeasured)

    def run_stable_nights(self, nights: int) -> list[int]:
        answers = (build_vector_response(0.1, 0.25 + day % 3 / 500) for day in range(nights))
        return [self.run_night(day, item).exit_code for day, item in enumerate(answers)]


@pytest.fixture
def nightly_env(tmp_path: Path) -> Iterator[NightlyFixture]:
    (tmp_path / "small.yaml").write_text(PROFILE)
    with serve_prometheus(FakePrometheus()) as server:
        yield NightlyFixture(tmp_path, server)


@pytest.mark.parametrize(
    ("direction", "value"), [(WorseDirection.HIGHER, 6.0), (WorseDirection.LOWER, 1.0), (WorseDirection.EITHER, 3.0)]
)
def test_worst_series_is_used_and_name_implies_direction(direction: WorseDirection, value: float) -> None:
    series = tuple(SeriesStats({}, 3, 0.0, mean, 9.0, 9.0, 9.0) for mean in (2.0, 6.0, 1.0))
    answer = QueryResult("cpu_cores", "disk", "cpu", 3, 3, series)
    measurement = summarize_query(answer, direction).measurement
    assert (measurement.value, find_metric("", measurement.name).worse) == (value, direction)
    assert summarize_query(replace(answer, problems=("a part",)), direction).measurement.value is None


@pytest.mark.slow
def test_kubelet_cpu_regression_is_confirmed_also_after_reimport(nightly_env: NightlyFixture) -> None:
    assert nightly_env.run_stable_nights(11)[9:] == [0, 0]
    suspect = nightly_env.run_night(11, build_vector_response(0.1, 0.32))
    assert suspect.exit_code == 6
    assert f"{CPU} 0.2518 -> 0.32 (+27%)" in nightly_result.render_nightly_text(suspect)
    assert nightly_env.run_night(12, build_vector_response(0.1, 0.321)).exit_code == 8
    new_store = ("--store", str(nightly_env.folder / "new.db"))
    assert CliRunner().invoke(history, ("import", *new_store), env=nightly_env.env).exit_code == 0
    document = json.loads(
        CliRunner().invoke(changepoints_command, (*new_store, "-o", "json"), env=nightly_env.env).stdout
    )
    assert [item["metric"] for item in document["metrics"] if item["verdict"] == "fail"] == [CPU]


@pytest.mark.parametrize(
    ("answer", "phases", "name", "reason"),
    [
        ((200, load_recorded_response("empty")), (), CPU, NO_SERIES),
        ((503, b"no"), (), CPU, "503"),
        (build_vector_response(0.25), ("dsik",), CPU.replace("disk", "dsik"), "the run has no such phase"),
    ],
)
def test_new_query_without_value_is_reported_and_does_not_pass(
    nightly_env: NightlyFixture, answer: tuple[int, bytes], phases: tuple[str, ...], name: str, reason: str
) -> None:
    first = nightly_env.run_night(0, answer, *phases)
    assert reason in first.unmeasured[name]
    assert f"NO VALUE  {name}: " in nightly_result.render_nightly_text(first)
    assert json.loads(nightly_result.render_nightly_json(first))["no_value"] == first.unmeasured
    assert f'<testcase name="{name}" classname="lab.demo"><error' in nightly_render.render_nightly_junit(first)
    assert "kubelet" in nightly_render.render_nightly_markdown(first).partition("NO VALUE")[2]
    assert "Prometheus returned no value for 1" in nightly_result.format_run_headline(first)


@pytest.mark.slow
def test_missing_query_value_alone_exits_6(nightly_env: NightlyFixture) -> None:
    codes = [nightly_env.run_night(day, (200, load_recorded_response("empty"))).exit_code for day in range(11)]
    assert codes[-1] == 6
    assert replace(nightly_env.run_night(11, (200, load_recorded_response("empty"))), unmeasured={}).exit_code == 0


def test_prometheus_is_not_queried_after_stop_or_interrupt(nightly_env: NightlyFixture) -> None:
    write_journal(nightly_env.folder, "r1", build_journal_with_iops(812.5), FIRST_START_S)
    for code in (98, 99, 143):
        assert (
            metrics.query_run_metrics(nightly_env.build_options(), nightly_env.env, ChildRunResult(code, "r1", 1.0))
            == {}
        )
    late = ChildRunResult(0, "r1", 1.0, was_signalled=True)
    assert "was interrupted" in metrics.query_run_metrics(nightly_env.build_options(), nightly_env.env, late)[CPU]
    assert nightly_env.server.requests == []


def test_unreadable_or_unwritable_results_file_is_reported(nightly_env: NightlyFixture) -> None:
    nightly_env.run_night(0, build_vector_response(0.25))
    journal = get_journal_path(nightly_env.folder, "r00")
    file = journal.with_name("prometheus.json")
    file.write_text("{")
    with pytest.raises(JournalError, match=r"prometheus\.json next to the journal"):
        load_run_from_journal(journal)
    file.unlink()
    file.mkdir()
    (reason,) = metrics.query_run_metrics(
        nightly_env.build_options(), nightly_env.env, ChildRunResult(0, "r00", 1.0)
    ).values()
    assert reason.startswith("not saved: ")


@pytest.mark.slow
def test_rerun_is_also_queried(nightly_env: NightlyFixture) -> None:
    nightly_env.run_stable_nights(11)
    for name, late_s in (("r11", 0), ("r11b", 900)):
        write_journal(nightly_env.folder, name, build_journal_with_iops(812.5), FIRST_START_S + 11 * 86400 + late_s)
    (nightly_env.folder / "stressor").mkdir()
    (nightly_env.folder / "stressor" / "__init__.py").touch()
    (nightly_env.folder / "stressor" / "__main__.py").write_text(FAKE_RUN_SCRIPT)
    (nightly_env.folder / "demo.yaml").write_text("suite: demo\nphases: [{name: disk}]\n")
    nightly_env.server.responses = {"cpu": build_vector_response(0.32)}
    args = ("--metrics", "small.yaml", "--prometheus", nightly_env.server.url, "--confirm-within", "5m")
    with chdir(nightly_env.folder):
        env = {**nightly_env.env, "PLAY": "0 0 0"}
        result = CliRunner().invoke(nightly_command, ("demo.yaml", *args, "-o", "json"), env=env)
    seen = json.loads(result.stdout)["again"]["suspects"]
    assert seen == [{"metric": CPU, "value": 0.32, "repeat": "shown"}]
    assert "--metrics" not in (nightly_env.folder / "calls").read_text()


def test_invalid_metrics_options_are_rejected_before_load(tmp_path: Path) -> None:
    for args, reason in (
        (("--metrics", "x.yaml"), "--metrics needs --prometheus"),
        (("--metrics-phase", "cpu"), "--metrics-phase needs --metrics"),
    ):
        assert reason in CliRunner().invoke(nightly_command, ("x.yaml", *args)).stderr
    (tmp_path / "small.yaml").write_text(PROFILE.replace("higher", "more"))
    with pytest.raises(ConfigError, match="must be higher, lower or either"):
        load_metrics_profile(tmp_path / "small.yaml", {})
