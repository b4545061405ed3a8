"""`stressor changepoints` with the history database, replaying a kubelet upgrade that slowed pod startup."""

import json
import shutil
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from stressor.base.common.results import Measurement
from stressor.base.errors import ConfigError
from stressor.base.model.outcomes import Verdict
from stressor.track.history.model import StoredMeasurement, StoredRun
from stressor.track.history.store import open_store
from stressor.track.regression.cli import changepoints_command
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

pytestmark = pytest.mark.slow
StoreWriter = Callable[[Iterable[StoredRun]], Path]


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
    assert first["exit_code"] == 6
    store((build_nightly_run(SLOWER + 1),))
    output_json = get_json_output(store_path)
    assert output_json["exit_code"] == 8
    assert list_changes(output_json) == [(CPU, f"r{SLOWER}", "confirmed"), (READY, f"r{SLOWER}", "confirmed")]
    (change,) = output_json["metrics"][1]["changes"]
    assert change["causes"]["upgrades"] == [
        {"component": "kubelet", "before": OLD, "after": NEW, "nodes": ["node1", "node2"]}
    ]
    rules = {item["metric"]: (item["worse"], item["precision"]) for item in output_json["metrics"]}
    assert rules[READY] == ("higher", pytest.approx(0.2))
    assert (output_json["cluster"], output_json["suite"]) == ("lab", "nightly")


@pytest.mark.parametrize(
    ("iops", "args", "exit_code"),
    [
        (700.0, (), 8),
        (700.0, ("--precision", "150"), 0),
        (700.0, ("--worse", "disk/sync_iops=higher"), 0),
        (780.0, (), 0),
        (780.0, ("--precision", "disk/sync_iops=5"), 8),
    ],
)
def test_options_replace_the_smallest_step_and_the_direction(store, iops, args, exit_code) -> None:
    values = [800.0] * 10 + [iops] * 2
    runs = (build_run(day, build_phase(build_measurement("sync_iops", value))) for day, value in enumerate(values))
    assert get_json_output(store(runs), *args)["exit_code"] == exit_code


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
    assert output[-1] == f"  {READY} 2 -> 3 (+50%) since 2026-10-19T14:13:20Z"


def test_removed_phase_is_reported_only_for_its_open_regressions(store: StoreWriter) -> None:
    """Otherwise each of its metrics would stay unknown forever."""
    store_path = store((*iter_nightly_runs(SLOWER + 1), build_run(SLOWER + 2, build_phase(name="cpu"))))
    verdicts = {item["metric"]: item["verdict"] for item in get_json_output(store_path)["metrics"]}
    assert verdicts == {CPU: "unknown", READY: "unknown"}


def test_i4_invalid_phase_does_not_pass(store: StoreWriter) -> None:
    invalid_phase = replace(build_nightly_run(3).phases[0], invalid_reason="void", verdict=Verdict.UNKNOWN)
    result = invoke_changepoints("--store", store((*iter_nightly_runs(2), build_run(3, invalid_phase))))
    assert (result.exit_code, "UNKNOWN   density: void" in result.stdout) == (6, True)


def test_each_source_of_a_measurement_is_a_metric(store: StoreWriter) -> None:
    full, rare = (StoredMeasurement(Measurement("fsync_p99_s", 1.0, queue), queue) for queue in ("full", "rare"))
    store_path = store(build_run(number, build_phase(full, rare)) for number in range(3))
    names = [item["metric"] for item in get_json_output(store_path)["metrics"]]
    assert names == ["disk/fsync_p99_s (full)", "disk/fsync_p99_s (rare)"]
    store((build_run(3, build_phase(full)),))
    assert get_json_output(store_path)["exit_code"] == 0


def test_i4_first_run_does_not_pass(store: StoreWriter) -> None:
    store_path = store(iter_nightly_runs(0))
    output_json = get_json_output(store_path)
    assert (output_json["exit_code"], output_json["too_new"][READY]) == (6, 1)
    assert "this one is the baseline" in invoke_changepoints("--store", store_path).stdout
    store((build_nightly_run(1),))
    assert get_json_output(store_path)["exit_code"] == 0


def test_suites_have_separate_histories(store: StoreWriter) -> None:
    other = (replace(item, suite="smoke", run=f"s{item.run}") for item in iter_nightly_runs(9))
    store_path = store((*iter_nightly_runs(SLOWER + 1), *other))
    assert get_json_output(store_path, "--suite", "smoke")["exit_code"] == 0
    assert get_json_output(store_path)["suite"] == "nightly"
    missing = invoke_changepoints("--store", store_path, "--suite", "x").exception
    assert isinstance(missing, ConfigError)
    assert "no matching run" in str(missing)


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
    assert f"ACKED     density since run r{SLOWER}" in output
    output_json = get_json_output(store_path, "--ack", write_acks(tmp_path, f"r{SLOWER}", "2026-10-21"))
    assert (output_json["exit_code"], len(list_changes(output_json)), output_json["known"]) == (8, 2, [])
    output = invoke_changepoints("--store", store_path, "--ack", tmp_path / "acks.yaml").stdout
    assert "was acknowledged until" in output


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
    assert reported == [[(READY, f"r{SLOWER}", "resolved")], [], [], []]
