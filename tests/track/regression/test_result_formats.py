"""The results of kube-burner, ClusterLoader2, Prometheus and Grafana, in files and directories."""

import json
import os
import shutil
from pathlib import Path

import pytest

from stressor.base.errors import ConfigError
from stressor.track.regression.results import collector
from stressor.track.regression.results.paths import find_path_time
from tests.support.result_files import (
    FIRST_NIGHT_S,
    NIGHTS,
    STEP_DATE,
    STEP_NIGHT,
    build_response,
    evaluate,
    format_night,
    invoke_changepoints,
    load_history,
    make_values,
    write_json,
    write_kube_burner_run,
)

SLOWER, STEADY = make_values(3000, 1.5), make_values(3000)
READY = "podLatency/Ready/P99"
QUANTILES = "podLatencyQuantilesMeasurement-fill.json"


@pytest.fixture
def runs(tmp_path: Path) -> Path:
    """Healthy kube-burner runs. The names of their directories do not sort by time: run-80 is the newest."""
    for night, value in enumerate(STEADY):
        write_kube_burner_run(tmp_path / f"run-{99 - night}", night, value)
    return tmp_path


def test_kube_burner_change_names_its_metadata_and_needs_no_direction(tmp_path: Path) -> None:
    for night, value in enumerate(SLOWER):
        version = "v1.34" if night >= STEP_NIGHT else "v1.33"
        write_kube_burner_run(
            tmp_path / "runs" / str(night), night, value, k8sVersion=version, elapsedTime=1e6 // value
        )
    page = tmp_path / "trends.html"
    result = evaluate(tmp_path / "runs", "--html", page)
    assert result["regressions"] == {READY: STEP_DATE}
    (change,) = result["metrics"][result["names"].index(READY)]["changes"]
    assert change["changed_labels"]["k8sVersion"] == {"before": "v1.33", "after": "v1.34"}
    assert "changed: k8sVersion v1.33" in page.read_text()
    assert "kube-burner in 40 files: 20 runs" in page.read_text()


@pytest.mark.parametrize("label", ["jobName", "platform", "directory"])
@pytest.mark.parametrize(("values", "code"), [(SLOWER, 8), (STEADY, 0)])
def test_kube_burner_runs_of_two_setups_are_separate_series(tmp_path: Path, label: str, values, code: int) -> None:
    for night in range(NIGHTS):
        for setup, offset_s, value in (("a", 0, values[night]), ("b", 7200, 9000)):
            folder = tmp_path / (setup if label == "directory" else "") / f"{night}-{offset_s}"
            extra = {"jobName": {"job": setup}, "platform": {"platform": setup}, "directory": {}}[label]
            write_kube_burner_run(folder, night, value, offset_s=offset_s, **extra)
    result = evaluate(tmp_path)
    assert result["exit_code"] == code
    assert list(result["regressions"]) == [f"{READY}{{{label}=a}}"] * (code == 8)


def build_samples(night: int, value: float, **labels: str) -> list[dict]:
    document = {"uuid": f"u{night}", "metricName": "cpu", "query": "q", "labels": labels}
    return [{**document, "timestamp": format_night(night, 30 * index), "value": value + index} for index in range(3)]


def test_kube_burner_samples_are_split_by_lasting_labels_and_averaged_over_pods() -> None:
    documents = []
    for night in range(NIGHTS):
        for container, values in (("etcd", SLOWER), ("proxy", STEADY)):
            for replica in range(2):
                documents += build_samples(
                    night, values[night], container=container, pod=f"{container}{night}-{replica}"
                )
    history = load_history(json.dumps(documents)).history
    assert list(history.metrics) == ["cpu{container=etcd}", "cpu{container=proxy}"]
    assert history.metrics["cpu{container=etcd}"].values == pytest.approx([value + 1 for value in SLOWER])


def test_kube_burner_latencies_of_single_pods_are_read_only_without_quantiles(runs: Path) -> None:
    for night, value in enumerate(SLOWER):
        pod = {"uuid": f"fill-{night}-0", "timestamp": format_night(night, 9), "metricName": "podLatencyMeasurement"}
        write_json(runs / f"run-{99 - night}" / "pods.json", [{**pod, "jobName": "fill", "podReadyLatency": value}])
    assert evaluate(runs)["names"] == ["jobSummary/elapsedTime", READY]
    for path in runs.glob(f"*/{QUANTILES}"):
        path.unlink()
    assert evaluate(runs)["regressions"] == {"podLatency/podReadyLatency": STEP_DATE}


def cut_files(folder: Path) -> None:
    for path in folder.iterdir():
        path.write_text(path.read_text()[:-9])


def empty_folder(folder: Path) -> None:
    for path in folder.iterdir():
        path.unlink()


DAMAGE = {
    "one file is cut off": lambda folder: (folder / "cpu.json").write_text('[{"value": 1'),
    "one file is empty": lambda folder: (folder / "jobSummary.json").write_text(""),
    "one file is an error page": lambda folder: (folder / "cpu.json").write_text("<html>502</html>"),
    "one file is a pipe": lambda folder: os.mkfifo(folder / "cpu.json"),
    "one file is a broken link": lambda folder: (folder / "cpu.json").symlink_to("gone"),
    "all files are cut off": cut_files,
}


@pytest.mark.parametrize("damage", DAMAGE)
@pytest.mark.parametrize(("folder", "code"), [("run-80", 6), ("run-81", 0), ("run-95", 0)])
def test_i12_damaged_file_is_named_and_prevents_a_pass_only_in_the_newest_run(runs, damage, folder, code) -> None:
    DAMAGE[damage](runs / folder)
    result = evaluate(runs)
    assert result["exit_code"] == code
    assert result["input"]["problems"][0].startswith(f"{folder}/")


def test_i12_run_without_results_and_without_a_time_prevents_a_pass(runs: Path) -> None:
    empty_folder(runs / "run-80")
    assert "run-80: has no results" in evaluate(runs)["reasons"]
    (runs / "run-80").rmdir()
    (runs / "run-80.tar.gz").write_bytes(b"\x1f\x8b")
    assert "run-80.tar.gz" in evaluate(runs)["reasons"]


@pytest.mark.parametrize(("night", "code"), [(NIGHTS - 1, 6), (3, 0)])
def test_i12_failed_job_is_named_and_prevents_a_pass_in_the_newest_run(runs: Path, night: int, code: int) -> None:
    write_kube_burner_run(runs / f"run-{99 - night}", night, STEADY[night], passed=False)
    result = evaluate(runs)
    assert (result["exit_code"], result["input"]["problems"][0].endswith("job `fill` failed")) == (code, True)


def test_damage_does_not_hide_a_regression(runs: Path) -> None:
    for night in range(STEP_NIGHT, NIGHTS):
        write_kube_burner_run(runs / f"run-{99 - night}", night, SLOWER[night])
    cut_files(runs / "run-80")
    assert evaluate(runs)["exit_code"] == 8


def test_other_files_links_and_copies_do_not_change_the_result(runs: Path) -> None:
    (runs / "README.md").write_text("notes")
    (runs / "plots").mkdir()
    (runs / "latest").symlink_to("run-80")
    (runs / "run-80" / "loop").symlink_to("..")
    (runs / "run-80.tgz").write_bytes(b"\x1f\x8b")
    (runs / "run-80" / "._jobSummary.json").write_bytes(b"\0\5")
    write_json(runs / "run-80" / "settings.json", {"qps": 20})
    write_json(runs / "run-80" / "unused.json", None)
    shutil.copytree(runs / "run-90", runs / "backup")
    result = evaluate(runs)
    assert (result["exit_code"], result["input"]["runs"]) == (0, NIGHTS)
    assert {"README.md", "run-80/settings.json"} <= set(result["input"]["ignored"])


@pytest.mark.parametrize(
    ("limit", "message"),
    [("MAX_PATHS", "more files than"), ("MAX_DEPTH", "nested too deeply"), ("MAX_TOTAL_BYTES", "GiB of results")],
)
def test_directory_beyond_a_limit_is_refused_before_any_file_is_read(runs, monkeypatch, limit, message) -> None:
    monkeypatch.setattr(collector, limit, 0)
    monkeypatch.setattr(collector, "read_table_text", pytest.fail)
    with pytest.raises(ConfigError, match=message):
        evaluate(runs)


def write_summary(folder: Path, kind: str, time: str, value: float, unit: str = "ms", **labels: str) -> Path:
    path = folder / f"{kind}_load_{time}.json"
    write_json(path, {"version": "v1", "dataItems": [{"data": {"Perc99": value}, "unit": unit, "labels": labels}]})
    return path


def test_clusterloader2_request_counts_do_not_identify_a_series(tmp_path: Path) -> None:
    for night, value in enumerate(SLOWER):
        write_summary(tmp_path, "API", format_night(night), value, Verb="LIST", Subresource="", Count=str(night))
        write_summary(tmp_path, "Network", format_night(night, 3), value, "kbytes/sec", Metric="Throughput")
        write_json(tmp_path / f"ResourceUsage_load_{format_night(night)}.json", {"50": [{"a": 1}], "99": [{"a": 2}]})
    result = evaluate(tmp_path)
    assert (result["input"]["problems"], result["reasons"].strip()) == ([], "")
    assert result["regressions"] == {"API_load/Verb=LIST/Perc99": STEP_DATE}
    assert (result["input"]["runs"], [metric["worse"] for metric in result["metrics"]]) == (NIGHTS, ["higher", "lower"])


@pytest.mark.parametrize("content", [None, "", '{"dataItems": [', '{"dataItems": null}', "{}", "[]"])
def test_i12_clusterloader2_summary_that_the_newest_run_lacks_prevents_a_pass(tmp_path: Path, content) -> None:
    for night, value in enumerate(STEADY):
        write_summary(tmp_path, "API", format_night(night), value)
        newest = write_summary(tmp_path, "Pods", format_night(night, 3), value)
    assert evaluate(tmp_path)["exit_code"] == 0
    newest.unlink()
    if content is not None:
        newest.write_text(content)
    assert evaluate(tmp_path)["exit_code"] == 6


@pytest.mark.parametrize("content", ['{"dataItems": null}', '{"dataItems": [{"data": {}}]}', "null"])
def test_i12_newest_clusterloader2_run_without_items_prevents_a_pass(tmp_path: Path, content: str) -> None:
    for night, value in enumerate(STEADY):
        newest = write_summary(tmp_path, "API", format_night(night), value)
    newest.write_text(content)
    assert evaluate(tmp_path)["exit_code"] == 6


@pytest.mark.parametrize(
    "name",
    [
        "a_2026-05-01T02:00:00Z.json", "a_2026-05-01T020000Z.json", "a_2026-05-01T02_00_00Z.json",
        "a_2026-05-01T10:00:00+08:00.json", "a_2026-04-30T19-00-00-07-00.json", "20260501-0200/a.json",
    ],
)  # fmt: skip
def test_time_in_a_path_is_found(name: str) -> None:
    assert find_path_time(name) == (FIRST_NIGHT_S, True)


def test_prometheus_series_continues_across_a_label_that_changes_once() -> None:
    responses = [
        build_response(SLOWER[:STEP_NIGHT], version="1"),
        build_response(SLOWER[STEP_NIGHT:], STEP_NIGHT, version="2"),
    ]
    (metric,) = evaluate("-", stdin="\n".join(map(json.dumps, responses)))["metrics"]
    assert metric["changes"][0]["changed_labels"] == {"version": {"before": "1", "after": "2"}}


def test_prometheus_queries_without_a_name_are_told_apart_by_their_files(tmp_path: Path) -> None:
    for night in range(NIGHTS):
        for query, values in (("cpu", SLOWER), ("memory", STEADY)):
            write_json(tmp_path / f"{query}-{format_night(night)[:10]}.json", build_response([values[night]], night))
    assert evaluate(tmp_path)["regressions"] == {"value{file=cpu}": STEP_DATE}


@pytest.mark.parametrize(("warning", "code"), [("store is down", 6), ("PromQL info: not a counter", 0)])
def test_i12_partial_prometheus_response_does_not_pass(warning: str, code: int) -> None:
    assert evaluate("-", stdin=json.dumps({**build_response(STEADY), "warnings": [warning]}))["exit_code"] == code


@pytest.mark.parametrize(
    ("document", "message"),
    [
        ({"status": "error", "errorType": "timeout", "error": "too slow"}, "Prometheus refused the query: `too slow`"),
        ({"data": {"resultType": "matrix", "result": []}}, "the query returned no series"),
        ({"resultType": "matrix", "result": [{"metric": {}, "histograms": []}]}, "native histograms are not read"),
        ({"resultType": "matrix", "result": [{"values": [[1]]}]}, "not a pair"),
        (build_response(["fast"]), "`value` is `fast`, not a number"),
        ({"dataItems": []}, "must have its time"),
        ([{"uuid": "u", "metricName": "jobSummary", "timestamp": "soon"}], "`timestamp` is `soon`, not a time"),
        ([*build_samples(0, 1), {"value": 1}], "has no `metricName`"),
    ],
)
def test_invalid_document_is_refused_with_its_cause(document: object, message: str) -> None:
    error = invoke_changepoints("-", stdin=json.dumps(document)).exception
    assert isinstance(error, ConfigError)
    assert message in str(error)


def test_grafana_legend_that_looks_like_a_label_is_a_series() -> None:
    rows = [f"{format_night(night)},{STEADY[night]},{value:.0f}" for night, value in enumerate(SLOWER)]
    text = "\n".join(['"Time","user","kernel"', *rows])
    assert evaluate("-", stdin=text)["regressions"] == {"kernel": STEP_DATE}
    assert evaluate("-", "--label", "kernel", stdin=text)["exit_code"] == 0


@pytest.mark.parametrize("legend", ["p99", "Value"])
@pytest.mark.parametrize("is_first_slower", [True, False])
def test_grafana_series_with_the_same_legend_are_both_evaluated(legend: str, is_first_slower: bool) -> None:
    first, second = (SLOWER, STEADY) if is_first_slower else (STEADY, SLOWER)
    rows = [f"{format_night(night)},{first[night]},{second[night]}" for night in range(NIGHTS)]
    result = evaluate("-", stdin="\n".join([f'"Time","{legend}","{legend}"', *rows]))
    assert result["names"] == [legend, f"{legend} (3)"]
    assert result["regressions"] == {legend if is_first_slower else f"{legend} (3)": STEP_DATE}


@pytest.mark.parametrize(("missing_rows", "code"), [(0, 0), (1, 6)])
def test_grafana_series_with_different_times_are_evaluated_separately(missing_rows: int, code: int) -> None:
    rows = [f"{format_night(night, 9000)},undefined,{value}" for night, value in enumerate(STEADY)]
    rows += (f"{format_night(night)},{STEADY[night]}," for night in range(NIGHTS - missing_rows))
    assert evaluate("-", stdin="\n".join(['"Time","a","b"', *rows]))["exit_code"] == code


@pytest.mark.parametrize(("name", "text"), [("disk.csv", "when,ms\n1,2"), ("disk.json", '{"time": "x", "ms": 1}')])
def test_i12_unreadable_table_among_tables_prevents_a_pass(tmp_path: Path, name: str, text: str) -> None:
    rows = (f"{format_night(night)},{value}" for night, value in enumerate(STEADY))
    (tmp_path / "cpu.csv").write_text("\n".join(["time,cpu", *rows]))
    (tmp_path / name).write_text(text)
    assert f"the newest run may be incomplete: {name}" in evaluate(tmp_path)["reasons"]


def test_files_with_different_units_are_refused(tmp_path: Path) -> None:
    (tmp_path / "april.csv").write_text('"Time","p99"\n2026-04-01,780\n')
    (tmp_path / "may.csv").write_text('"Time","p99"\n2026-05-01,1.2 s\n')
    with pytest.raises(ConfigError, match=r"may.csv: `p99` has s here, and no unit in april.csv"):
        evaluate(tmp_path)


@pytest.mark.parametrize(
    "folder", ["{setup}-{date}", "{date}_{setup}", "runs/{setup}-{build}", "{date}/{build}-{setup}"]
)
@pytest.mark.parametrize(("values", "code"), [(SLOWER, 8), (STEADY, 0)])
def test_setups_that_differ_only_in_a_part_of_their_path_are_separate_series(tmp_path, folder, values, code) -> None:
    for night in range(NIGHTS):
        for setup, offset_s, value in (("10nodes", 0, values[night]), ("50nodes", 7200, 9000)):
            name = folder.format(setup=setup, date=format_night(night)[:10], build=night + offset_s)
            write_kube_burner_run(tmp_path / name, night, value, offset_s=offset_s)
    result = evaluate(tmp_path)
    assert result["exit_code"] == code
    assert [name.endswith(".stem=10nodes}") for name in result["regressions"]] == [True] * (code == 8)


@pytest.mark.parametrize(("damaged_night", "code"), [(5, 0), (NIGHTS - 1, 6), (0, 6)])
def test_i12_build_number_shows_that_a_run_without_a_time_is_old(tmp_path: Path, damaged_night: int, code: int) -> None:
    for night, value in enumerate(STEADY):
        write_kube_burner_run(tmp_path / f"build-{night + 1}", night, value)
    for path in (tmp_path / f"build-{damaged_night + 1}").iterdir():
        path.write_text("")
    result = evaluate(tmp_path)
    assert (result["exit_code"], len(result["input"]["problems"])) == (code, 2)


@pytest.mark.parametrize("reset_nights", [(), (6, 12)])
@pytest.mark.parametrize(("increases", "regressions"), [(SLOWER, {"cpu_total": STEP_DATE}), (STEADY, {})])
def test_prometheus_counter_is_read_as_its_rate(reset_nights, increases: list[float], regressions: dict) -> None:
    totals = [1e6]
    for night in range(1, NIGHTS):
        totals.append(10 if night in reset_nights else totals[-1] + increases[night])
    result = evaluate("-", stdin=json.dumps(build_response(totals, __name__="cpu_total")))
    assert (result["regressions"], result["reasons"]) == (regressions, "")
    assert result["input"]["units"] == {"cpu_total": "increase per second"}


def test_prometheus_gauge_that_is_named_like_a_counter_keeps_its_values() -> None:
    noisy = json.dumps(build_response(SLOWER, __name__="keys_total"))
    assert load_history(noisy).history.metrics["keys_total"].values == tuple(SLOWER)
    rising = json.dumps(build_response(sorted(SLOWER), __name__="keys_total"))
    assert evaluate("-", "--gauge", "keys_total", stdin=rising)["input"]["units"] == {}


@pytest.mark.parametrize(("values", "code"), [(SLOWER, 8), (STEADY, 0)])
def test_prometheus_series_continues_across_a_rolling_update(values: list[float], code: int) -> None:
    responses = [build_response(values[first : first + 9], first, pod=f"api-{first}") for first in (0, 8, 16)]
    result = evaluate("-", stdin="\n".join(map(json.dumps, responses)))
    assert (result["names"], result["exit_code"]) == (["value"], code)


def test_i12_average_of_pods_with_new_names_in_each_run_does_not_hide_a_regression() -> None:
    responses = []
    for night in range(NIGHTS):
        for workload, value in (("proxy", 10), ("coredns", SLOWER[night]), ("api", make_values(1e6)[night])):
            responses.append(build_response([value], night, pod=f"{workload}-x{night}"))
    text = "\n".join(map(json.dumps, responses))
    assert "Pass --series pod.stem or --label pod.stem" in evaluate("-", stdin=text)["reasons"]
    assert evaluate("-", "--series", "pod.stem", stdin=text)["regressions"] == {"value{pod.stem=coredns}": STEP_DATE}
    assert evaluate("-", "--label", "pod.stem", stdin=text)["exit_code"] == 0
