"""`--confirm-within` and a regression in a query of a real Prometheus.

Two things are imitated to save ten nights: the baseline repeats the query result of one real night, and the test serves
the gauge that Prometheus scrapes.
"""

import json
import shutil
import signal
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from stressor.base.stats.changepoint import MIN_DATA_POINTS
from stressor.safety.cluster.reservation import derive_follow_up_name
from stressor.track.history.store import open_store
from tests.e2e.harness import LabHarness, wait_for
from tests.e2e.nightly.conftest import isolate_state
from tests.e2e.nightly.nights import (
    LOAD_NODE,
    abort_and_prove,
    read_document,
    render_cpu_suite,
    start_command,
    wait_for_text,
)
from tests.support.scraping_prometheus import run_prometheus, serve_page
from tests.track.exporter.test_prometheus import fetch_text

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(400, func_only=True)]

QUERY = "checkout_latency_s"
PROFILE = {
    "profile": "shop",
    "step": "1s",
    "queries": [{"name": QUERY, "query": f"max({QUERY})", "worse": "higher", "instant": True}],
}


@dataclass(frozen=True)
class RegressedCluster:
    """The query's value has risen from 2 s to 3 s since the baseline in `history`."""

    args: tuple[str, ...]
    history: Path

    def build_args(self, folder: Path) -> tuple[str, ...]:
        return (*self.args, "--store", str(shutil.copy(self.history, folder)), "--confirm-within", "10m")


def copy_baseline(source: Path, run_name: str, target: Path) -> None:
    """Store the run's query result, without its other measurements, once for each night of a baseline."""
    with open_store(str(source)) as store:
        run = store.get_run(run_name)
    assert run is not None
    (phase,) = run.phases
    results = tuple(stored for stored in phase.measurements if QUERY in stored.measurement.name)
    assert [stored.measurement.value for stored in results] == [2.0]
    with open_store(str(target)) as store:
        for days in range(MIN_DATA_POINTS + 1, 0, -1):
            earlier = replace(run, run=f"night-{days}", started_unix_s=run.started_unix_s - 86400 * days)
            store.save_run(replace(earlier, phases=(replace(phase, measurements=results),)), run.job)


@pytest.fixture(scope="module")
def regressed(stock_lab: LabHarness, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RegressedCluster]:
    folder, latency_s = tmp_path_factory.mktemp("baseline"), 2
    (folder / "night.yaml").write_text(render_cpu_suite("5s"))
    (folder / "metrics.yaml").write_text(json.dumps(PROFILE))
    with serve_page(lambda: f"{QUERY} {latency_s}\n") as page, run_prometheus(folder, {"shop": [page]}) as url:
        args = ("nightly", str(folder / "night.yaml"), "--metrics", str(folder / "metrics.yaml"), "--prometheus", url)
        options = ("--store", str(folder / "first.db"), "--pass-while-learning")
        with start_command(isolate_state(stock_lab, folder / "state"), folder, *args, *options) as night:
            assert night.wait_for_exit() == 0, night.read_output()
        assert read_document(folder)["learning"] is True
        copy_baseline(folder / "first.db", night.name, folder / "history.db")
        latency_s = 3
        wait_for(lambda: '"3"' in (fetch_text(f"{url}/api/v1/query?query={QUERY}") or "") or None, 15.0, lambda: url)
        yield RegressedCluster(args, folder / "history.db")


def test_regression_is_reproduced_by_the_rerun_and_confirmed_the_next_night(
    runner: LabHarness, regressed: RegressedCluster, tmp_path: Path
) -> None:
    args = regressed.build_args(tmp_path)
    with start_command(runner, tmp_path, *args) as night:
        assert night.wait_for_exit(200.0) == 6, night.read_output()
    (suspect,) = read_document(tmp_path)["again"]["suspects"]
    assert (QUERY in suspect["metric"], suspect["value"], suspect["repeat"]) == (True, 3.0, "shown"), (
        night.read_output()
    )
    with start_command(runner, tmp_path, *args) as night:
        assert night.wait_for_exit() == 8, night.read_output()
    assert read_document(tmp_path)["again"] is None
    assert derive_follow_up_name(night.name) not in runner.ssh(LOAD_NODE, "ls", "/run/stressor")


def test_abort_from_another_machine_cancels_the_rerun(
    runner: LabHarness, laptop: LabHarness, regressed: RegressedCluster, tmp_path: Path
) -> None:
    with start_command(runner, tmp_path, *regressed.build_args(tmp_path)) as night:
        # The run is a process of its own and continues, so this holds the night between its two runs.
        night.signal(signal.SIGSTOP)
        wait_for_text(night, "VERDICT")
        abort_and_prove(laptop)
        night.signal(signal.SIGCONT)
        assert night.wait_for_exit() == 6, night.read_output()
    rerun = read_document(tmp_path)["again"]
    assert (rerun["run"], rerun["run_exit_code"]) == (None, 3)
    assert "an abort arrived" in rerun["not_measured"]
    assert night.read_output().count("  ARMED  ") == 1
