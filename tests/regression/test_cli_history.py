"""`stressor changepoints` with the history database, replaying a kubelet upgrade that slowed pod startup."""

import json
import shutil
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from stressor.common.results import Measurement
from stressor.errors import ConfigError
from stressor.history.model import StoredMeasurement, StoredRun
from stressor.history.store import open_store
from stressor.model import Verdict
from stressor.regression.cli import changepoints_command
from stressor.regression.sources import read_suite_history
from stressor.stats.changepoint import DetectionRules
from tests.support.regression_history import (
    CPU,
    FIXED,
    MISSING,
    NEW,
    OLD,
    READY,
    SLOWER,
    build_nightly_run,
    iter_nightly_runs,
)
from tests.support.stored_runs import build_measurement, build_phase, build_run

StoreWriter = Callable[[Iterable[StoredRun]], Path]


@pytest.fixture(scope="module")
def empty_store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Creating a database takes longer than most tests, so it is copied."""
    path = tmp_path_factory.mktemp("store") / "history.db"
    with open_store(str(path)):
        return path


@pytest.fixture
def store(tmp_path: Path, empty_store: Path) -> StoreWriter:
    """Return a function that stores runs and returns the database's path."""
    shutil.copy(empty_store, tmp_path / "history.db")

    def put(runs: Iterable[StoredRun]) -> Path:
        with open_store(str(tmp_path / "history.db")) as database:
            for stored_run in runs:
                database.save_run(stored_run)
        return tmp_path / "history.db"

    return put


def invoke_changepoints(*args: object) -> Result:
    env = {"STRESSOR_CONFIG": "/dev/null", "XDG_CONFIG_HOME": "/nonexistent"}
    return CliRunner().invoke(changepoints_command, [str(arg) for arg in args], env=env)


def get_json_output(store_path: Path, *args: str) -> dict[str, Any]:
    result = invoke_changepoints("--store", store_path, "-o", "json", *args)
    output_json = json.loads(result.stdout)
    assert output_json["exit_code"] == result.exit_code
    assert isinstance(output_json, dict)
    return output_json


def list_changes(output_json: dict[str, Any]) -> list[tuple[str, str, str]]:
    return [
        (metric["metric"], change["first_after"]["uuid"], change["standing"])
        for metric in output_json["metrics"]
        for change in metric["changes"]
    ]


def test_slower_pod_startup_is_suspected_then_confirmed(store: StoreWriter) -> None:
    store_path = store(iter_nightly_runs(SLOWER))
    first = get_json_output(store_path)
    assert list_changes(first) == [(CPU, f"r{SLOWER}", "suspect"), (READY, f"r{SLOWER}", "suspect")]
    assert first["exit_code"] == 0
    store((build_nightly_run(SLOWER + 1),))
    output_json = get_json_output(store_path)
    assert output_json["exit_code"] == 8
    assert list_changes(output_json) == [(CPU, f"r{SLOWER}", "confirmed"), (READY, f"r{SLOWER}", "confirmed")]
    (change,) = output_json["metrics"][1]["changes"]
    assert change["causes"]["upgrades"] == [
        {"component": "kubelet", "before": OLD, "after": NEW, "nodes": ["node1", "node2"]}
    ]
    rules = {item["metric"]: (item["worse"], item["precision"]) for item in output_json["metrics"]}
    assert rules[READY] == ("higher", 1.0)
    assert (output_json["cluster"], output_json["suite"]) == ("lab", "nightly")


@pytest.mark.parametrize(
    ("name", "off", "args", "least"),
    [
        ("sync_iops", None, (), 80.0),
        ("sync_iops", 20.0, (), 80.0),
        ("sync_iops", 90.0, (), 90.0),
        ("node_pods_per_s", 90.0, ("--metric", "disk/node_pods_per_s"), 80.0),
        ("sync_iops", None, ("--precision", "5"), 5.0),
        ("sync_iops", 90.0, ("--precision", "5"), 90.0),
        ("sync_iops", 90.0, ("--precision", "disk/sync_iops=5"), 5.0),
    ],
)
def test_precision_is_uncertainty_but_at_least_a_tenth_of_level(
    store: StoreWriter, name: str, off: float | None, args: tuple[str, ...], least: float
) -> None:
    """The interval of `node_pods_per_s` is a spread across hosts, not an uncertainty."""
    low, high = (None, None) if off is None else (800.0 - off, 800.0 + off)
    stored_phase = build_phase(build_measurement(name, 800.0, low=low, high=high))
    if name == "node_pods_per_s":
        stored_phase = replace(stored_phase, kind="density")
    store_path = store(build_run(number, stored_phase) for number in range(10))
    (metric,) = get_json_output(store_path, *args)["metrics"]
    assert (metric["worse"], metric["precision"]) == ("lower", pytest.approx(least))


def test_context_is_evaluated_only_if_it_is_named(store: StoreWriter) -> None:
    """A p99 of few requests is the edge of the histogram bucket that the slowest one reached."""
    runs = []
    for day in range(12):
        tail = build_measurement("apiserver_queue_wait_p99_s", 0.02 if day >= 10 else 0.005)
        phase = build_phase(tail, build_measurement("startup_mean_s", 2.0), name="density")
        runs.append(build_run(day, replace(phase, kind="density")))
    assert get_json_output(store(runs))["exit_code"] == 0
    assert get_json_output(store(()), "--metric", "density/apiserver_queue_wait_p99_s")["exit_code"] == 8


def test_text_output_names_suite_and_cluster(store: StoreWriter) -> None:
    store_path = store(iter_nightly_runs(SLOWER + 1))
    output = invoke_changepoints("--store", store_path, "--metric", READY).stdout.splitlines()
    runs = SLOWER + 2 - len(MISSING)
    assert output[0] == (f"HISTORY   suite nightly on lab, {runs} runs up to 2026-10-20T14:13:20Z")
    assert f"    changed: kubelet {OLD} -> {NEW} on node1, node2" in output
    assert output[-1] == f"  {READY} +50.0% since 2026-10-19T14:13:20Z"


def test_removed_phase_is_reported_only_for_its_open_regressions(store: StoreWriter) -> None:
    """Otherwise each of its metrics would stay unknown forever."""
    store_path = store((*iter_nightly_runs(SLOWER + 1), build_run(SLOWER + 2, build_phase(name="cpu"))))
    verdicts = {item["metric"]: item["verdict"] for item in get_json_output(store_path)["metrics"]}
    assert verdicts == {CPU: "unknown", READY: "unknown"}
    invalid_phase = replace(
        build_nightly_run(SLOWER + 3).phases[0], measurements=(), invalid_reason="void", verdict=Verdict.UNKNOWN
    )
    store((build_run(SLOWER + 3, invalid_phase),))
    output_json = get_json_output(store_path)
    assert {item["unknown"] for item in output_json["metrics"]} == {"not measured in the latest run"}
    assert len(output_json["metrics"]) == 3


def test_metric_name_is_stable_when_another_source_is_missing(store: StoreWriter) -> None:
    """One queue is full in every run, the other only in some."""
    full, rare = (StoredMeasurement(Measurement("wait_p50_s", 1.0, queue), queue) for queue in ("full", "rare"))
    store_path = store(build_run(number, build_phase(full, rare, name="api")) for number in range(10))
    names = [item["metric"] for item in get_json_output(store_path)["metrics"]]
    assert names == ["api/wait_p50_s (full)", "api/wait_p50_s (rare)"]
    store((build_run(10, build_phase(full, name="api")),))
    assert [item["metric"] for item in get_json_output(store_path)["metrics"]] == names[:1]


def test_i4_metric_with_too_few_runs_does_not_pass(store: StoreWriter) -> None:
    store_path = store(iter_nightly_runs(8))
    output_json = get_json_output(store_path)
    assert (output_json["exit_code"], output_json["verdict"]) == (6, "unknown")
    assert output_json["too_new"][READY] == 9
    assert "TOO NEW   3 metrics: fewer than 10 runs" in invoke_changepoints("--store", store_path).stdout
    assert get_json_output(store_path, "--metric", READY)["too_new"] == {READY: 9}
    store((build_nightly_run(9),))
    assert get_json_output(store_path)["exit_code"] == 0


def test_suites_have_separate_histories(store: StoreWriter) -> None:
    other = (replace(item, suite="smoke", run=f"s{item.run}") for item in iter_nightly_runs(9))
    store_path = store((*iter_nightly_runs(SLOWER + 1), *other))
    assert get_json_output(store_path, "--suite", "smoke")["exit_code"] == 0
    assert get_json_output(store_path)["suite"] == "nightly"
    missing = invoke_changepoints("--store", store_path, "--suite", "x").exception
    assert isinstance(missing, ConfigError)
    assert "no matching run" in str(missing)


def test_history_of_a_run_excludes_later_runs(store: StoreWriter) -> None:
    with open_store(str(store(iter_nightly_runs(20)))) as database:
        suite_history = read_suite_history(database, build_nightly_run(15), DetectionRules())
    assert (suite_history.stored_runs[-1].run, suite_history.history.runs[-1].name) == ("r15", "r15")


def test_store_options_with_file_are_a_usage_error(store: StoreWriter) -> None:
    store_path = store(iter_nightly_runs(0))
    assert invoke_changepoints(store_path, "--suite", "nightly").exit_code == 2


def write_acks(folder: Path, run: str, expires: str) -> str:
    path = folder / "acks.yaml"
    entries = (
        f"- {{metric: {metric}, run: {run}, reason: the new kubelet, expires: {expires}}}\n" for metric in (CPU, READY)
    )
    path.write_text("".join(entries))
    return str(path)


def test_acknowledged_regression_is_muted_until_ack_expires(store: StoreWriter, tmp_path: Path) -> None:
    store_path = store(iter_nightly_runs(SLOWER + 2))
    output_json = get_json_output(store_path, "--ack", write_acks(tmp_path, f"r{SLOWER}", "2027-01-31"))
    assert (output_json["exit_code"], list_changes(output_json)) == (0, [])
    assert [(item["metric"], item["reason"]) for item in output_json["known"]] == [
        (CPU, "the new kubelet"),
        (READY, "the new kubelet"),
    ]
    output = invoke_changepoints("--store", store_path, "--ack", tmp_path / "acks.yaml").stdout
    assert f"ACKED     {READY} +50.0% since 2026-10-19T14:13:20Z; until" in output
    output_json = get_json_output(store_path, "--ack", write_acks(tmp_path, f"r{SLOWER}", "2026-10-21"))
    assert (output_json["exit_code"], len(list_changes(output_json)), output_json["known"]) == (8, 2, [])
    output = invoke_changepoints("--store", store_path, "--ack", tmp_path / "acks.yaml").stdout
    assert f"EXPIRED   {READY} +50.0% since" in output


def test_later_expiry_wins_among_duplicate_acks(store: StoreWriter, tmp_path: Path) -> None:
    store_path = store(iter_nightly_runs(SLOWER + 2))
    both = [Path(write_acks(tmp_path, f"r{SLOWER}", day)).read_text() for day in ("2027-01-31", "2026-10-01")]
    (tmp_path / "acks.yaml").write_text("".join(both))
    assert get_json_output(store_path, "--ack", str(tmp_path / "acks.yaml"))["exit_code"] == 0


def test_ack_matches_only_a_nearby_change(store: StoreWriter, tmp_path: Path) -> None:
    store_path = store(iter_nightly_runs(SLOWER + 2))
    for run_, code in ((f"r{SLOWER - 1}", 0), (f"r{SLOWER + 1}", 0), ("r3", 8), ("other", 8)):
        output_json = get_json_output(store_path, "--ack", write_acks(tmp_path, run_, "2027-01-31"))
        assert output_json["exit_code"] == code, run_


def test_resolution_is_reported_once(store: StoreWriter, tmp_path: Path) -> None:
    ack_file = write_acks(tmp_path, f"r{SLOWER}", "2027-01-31")
    store_path = store(iter_nightly_runs(FIXED))
    reported = []
    for number in range(FIXED + 1, FIXED + 5):
        store((build_nightly_run(number),))
        reported.append(
            [item for item in list_changes(get_json_output(store_path, "--ack", ack_file)) if item[0] == READY]
        )
    assert reported == [[(READY, f"r{SLOWER}", "resolved"), (READY, f"r{FIXED}", "confirmed")], [], [], []]
