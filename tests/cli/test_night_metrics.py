"""`stressor nightly --metrics`: Prometheus results are stored and evaluated like other measurements."""

import json
from collections.abc import Iterator
from contextlib import chdir
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.cli import night_metrics
from stressor.cli.changepoints import Ruling, changepoints
from stressor.cli.history import history
from stressor.cli.night_run import ChildRunResult
from stressor.cli.nightly import night_of, nightly
from stressor.cli.stores import past_of
from stressor.config.metrics import load_profile
from stressor.core.changepoint import Worse
from stressor.core.over_time import NO_SERIES, Figures, Measured
from stressor.core.queried import queried
from stressor.errors import ConfigError, JournalError
from stressor.findings.direction import worse
from stressor.lifeline import get_journal_path
from stressor.remote.prometheus import prometheus
from stressor.report import night as report
from stressor.report import night_junit, night_markdown
from stressor.report.night import Night
from tests.cli.nights import BEGAN_S, slower, written
from tests.cli.test_night_again import RUN
from tests.prometheuses import Played, playing, recorded

PROFILE = """\
profile: small
step: 2s
queries:
  - {name: kubelet_cpu_cores, query: cpu, instant: true, worse: higher}
"""
CPU = "disk/prom_highest_kubelet_cpu_cores"


def vector(*values: float) -> tuple[int, bytes]:
    series = [{"metric": {"node": f"n{n}"}, "value": [1.0, str(v)]} for n, v in enumerate(values)]
    data = {"resultType": "vector", "result": series}
    return 200, json.dumps({"status": "success", "data": data}).encode()


@dataclass
class Site:
    folder: Path
    played: Played

    @property
    def env(self) -> dict[str, str]:
        return {"STRESSOR_STATE": str(self.folder), "STRESSOR_CONFIG": "/dev/null"}

    def asked(self, *phases: str) -> night_metrics.Asked:
        profile = load_profile(self.folder / "small.yaml", {})
        return night_metrics.Asked(profile, prometheus(self.played.url), phases)

    def night(self, day: int, answer: tuple[int, bytes], *phases: str) -> Night:
        ran = ChildRunResult(0, f"r{day:02}", 60.0)
        written(self.folder, ran.run, slower(812.5 + day % 3), BEGAN_S + 86400 * day)
        self.played.answers = {"cpu": answer}
        unmeasured = night_metrics.measure(self.asked(*phases), self.env, ran)
        where, rules = str(self.folder / "history.db"), Ruling.of((), (), 0.0001)
        return replace(night_of(ran, where, rules, (), self.env), unmeasured=unmeasured)

    def calm(self, nights: int) -> list[int]:
        answers = (vector(0.1, 0.25 + day % 3 / 500) for day in range(nights))
        return [self.night(day, one).exit_code for day, one in enumerate(answers)]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    (tmp_path / "small.yaml").write_text(PROFILE)
    with playing(Played()) as played:
        yield Site(tmp_path, played)


@pytest.mark.parametrize(("way", "value"), [(Worse.HIGHER, 6.0), (Worse.LOWER, 1.0), (Worse.EITHER, 3.0)])
def test_the_worst_series_counts_and_the_name_says_which_that_is(way: Worse, value: float) -> None:
    series = tuple(Figures({}, 3, 0.0, mean, 9.0, 9.0, 9.0) for mean in (2.0, 6.0, 1.0))
    answer = Measured("cpu_cores", "disk", "cpu", 3, 3, series)
    figure = queried(answer, way).figure
    assert (figure.value, worse(figure.name)) == (value, way)
    assert queried(replace(answer, problems=("a part",)), way).figure.value is None


@pytest.mark.slow
def test_a_kubelet_that_takes_more_is_confirmed_also_by_a_store_that_was_lost(site: Site) -> None:
    assert site.calm(11)[9:] == [0, 0]
    suspect = site.night(11, vector(0.1, 0.32))
    assert suspect.exit_code == 0
    assert f"{CPU} +27.0% in" in report.text(suspect)
    assert site.night(12, vector(0.1, 0.321)).exit_code == 8
    anew = ("--store", str(site.folder / "new.db"))
    assert CliRunner().invoke(history, ("import", *anew), env=site.env).exit_code == 0
    said = json.loads(CliRunner().invoke(changepoints, (*anew, "-o", "json"), env=site.env).stdout)
    assert [one["metric"] for one in said["metrics"] if one["verdict"] == "fail"] == [CPU]


@pytest.mark.parametrize(
    ("answer", "phases", "name", "why"),
    [
        ((200, recorded("empty")), (), CPU, NO_SERIES),
        ((503, b"no"), (), CPU, "503"),
        (vector(0.25), ("dsik",), CPU.replace("disk", "dsik"), "the run has no such phase"),
    ],
)
def test_a_query_without_a_value_is_told_and_no_pass_though_it_never_had_one(
    site: Site, answer: tuple[int, bytes], phases: tuple[str, ...], name: str, why: str
) -> None:
    first = site.night(0, answer, *phases)
    assert why in first.unmeasured[name]
    assert f"NO VALUE  {name}: " in report.text(first)
    assert json.loads(report.as_json(first))["no_value"] == first.unmeasured
    assert f'<testcase name="{name}" classname="lab.demo"><error' in night_junit.render(first)
    assert "kubelet" in night_markdown.render(first).partition("Not evaluated")[2]
    assert "Prometheus returned no value for 1" in report.headline(first)


@pytest.mark.slow
def test_a_night_that_is_well_but_for_a_query_ends_with_6(site: Site) -> None:
    codes = [site.night(day, (200, recorded("empty"))).exit_code for day in range(11)]
    assert codes[-1] == 6
    assert replace(site.night(11, (200, recorded("empty"))), unmeasured={}).exit_code == 0


def test_nobody_is_asked_while_somebody_waits_for_the_end(site: Site) -> None:
    written(site.folder, "r1", slower(812.5), BEGAN_S)
    for code in (98, 99, 143):
        assert night_metrics.measure(site.asked(), site.env, ChildRunResult(code, "r1", 1.0)) == {}
    late = ChildRunResult(0, "r1", 1.0, was_signalled=True)
    assert "was interrupted" in night_metrics.measure(site.asked(), site.env, late)[CPU]
    assert site.played.asked == []


def test_answers_that_cannot_be_kept_or_read_are_not_passed_over(site: Site) -> None:
    site.night(0, vector(0.25))
    journal = get_journal_path(site.folder, "r00")
    file = journal.with_name("prometheus.json")
    file.write_text("{")
    with pytest.raises(JournalError, match=r"prometheus\.json next to the journal"):
        past_of(journal)
    file.unlink()
    file.mkdir()
    (why,) = night_metrics.measure(site.asked(), site.env, ChildRunResult(0, "r00", 1.0)).values()
    assert why.startswith("not saved: ")


@pytest.mark.slow
def test_a_second_run_in_the_same_night_is_asked_about_too(site: Site) -> None:
    site.calm(11)
    for name, late_s in (("r11", 0), ("r11b", 900)):
        written(site.folder, name, slower(812.5), BEGAN_S + 11 * 86400 + late_s)
    (site.folder / "stressor").mkdir()
    (site.folder / "stressor" / "__init__.py").touch()
    (site.folder / "stressor" / "__main__.py").write_text(RUN)
    (site.folder / "demo.yaml").write_text("suite: demo\nphases: [{name: disk}]\n")
    site.played.answers = {"cpu": vector(0.32)}
    words = ("--metrics", "small.yaml", "--prometheus", site.played.url, "--confirm-within", "5m")
    with chdir(site.folder):
        env = {**site.env, "PLAY": "0 0 0"}
        done = CliRunner().invoke(nightly, ("demo.yaml", *words, "-o", "json"), env=env)
    seen = json.loads(done.stdout)["again"]["suspects"]
    assert seen == [{"metric": CPU, "value": 0.32, "repeat": "shown"}]
    assert "--metrics" not in (site.folder / "calls").read_text()


def test_what_is_wrong_with_the_options_is_told_before_any_load(tmp_path: Path) -> None:
    for words, why in (
        (("--metrics", "x.yaml"), "--metrics needs --prometheus"),
        (("--metrics-phase", "cpu"), "--metrics-phase needs --metrics"),
    ):
        assert why in CliRunner().invoke(nightly, ("x.yaml", *words)).stderr
    (tmp_path / "small.yaml").write_text(PROFILE.replace("higher", "more"))
    with pytest.raises(ConfigError, match="must be higher, lower or either"):
        load_profile(tmp_path / "small.yaml", {})
