"""`stressor changepoints` with the history database, replaying a kubelet upgrade that slowed pod startup."""

import json
import shutil
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from stressor.cli.changepoints import changepoints
from stressor.cli.nights_store import read
from stressor.core.changepoint import Rules
from stressor.core.findings import Measurement
from stressor.core.past import PastFigure, PastRun
from stressor.errors import ConfigError
from stressor.history.store import open_store
from stressor.model import Verdict
from tests.history.nights import CPU, FIXED, MISSING, NEW, OLD, READY, SLOWER, night, nights
from tests.history.runs import figure, phase, run

Store = Callable[[Iterable[PastRun]], Path]


@pytest.fixture(scope="module")
def empty(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Creating a database takes longer than most tests, so it is copied."""
    path = tmp_path_factory.mktemp("store") / "history.db"
    with open_store(str(path)):
        return path


@pytest.fixture
def store(tmp_path: Path, empty: Path) -> Store:
    """Return a function that stores runs and returns the database's path."""
    shutil.copy(empty, tmp_path / "history.db")

    def put(runs: Iterable[PastRun]) -> Path:
        with open_store(str(tmp_path / "history.db")) as kept:
            for one in runs:
                kept.put(one)
        return tmp_path / "history.db"

    return put


def called(*words: object) -> Result:
    env = {"STRESSOR_CONFIG": "/dev/null", "XDG_CONFIG_HOME": "/nonexistent"}
    return CliRunner().invoke(changepoints, [str(word) for word in words], env=env)


def document(where: Path, *words: str) -> dict[str, Any]:
    done = called("--store", where, "-o", "json", *words)
    found = json.loads(done.stdout)
    assert found["exit_code"] == done.exit_code
    assert isinstance(found, dict)
    return found


def changes(found: dict[str, Any]) -> list[tuple[str, str, str]]:
    return [
        (one["metric"], each["first_after"]["uuid"], each["standing"])
        for one in found["metrics"]
        for each in one["changes"]
    ]


def test_the_night_that_made_pods_slower_is_suspected_and_then_confirmed(store: Store) -> None:
    where = store(nights(SLOWER))
    first = document(where)
    assert changes(first) == [
        (CPU, f"r{SLOWER}", "suspect"),
        (READY, f"r{SLOWER}", "suspect"),
    ]
    assert first["exit_code"] == 0
    store((night(SLOWER + 1),))
    found = document(where)
    assert found["exit_code"] == 8
    assert changes(found) == [
        (CPU, f"r{SLOWER}", "confirmed"),
        (READY, f"r{SLOWER}", "confirmed"),
    ]
    (change,) = found["metrics"][1]["changes"]
    assert change["causes"]["upgrades"] == [
        {"component": "kubelet", "before": OLD, "after": NEW, "nodes": ["node1", "node2"]}
    ]
    rules = {one["metric"]: (one["worse"], one["precision"]) for one in found["metrics"]}
    assert rules[READY] == ("higher", 1.0)
    assert (found["cluster"], found["suite"]) == ("lab", "nightly")


@pytest.mark.parametrize(
    ("name", "off", "words", "least"),
    [
        ("sync_iops", None, (), 80.0),
        ("sync_iops", 20.0, (), 80.0),
        ("sync_iops", 90.0, (), 90.0),
        ("node_pods_per_s", 90.0, (), 80.0),
        ("sync_iops", None, ("--precision", "5"), 5.0),
        ("sync_iops", 90.0, ("--precision", "5"), 90.0),
        ("sync_iops", 90.0, ("--precision", "disk/sync_iops=5"), 5.0),
    ],
)
def test_the_least_difference_is_how_far_a_figure_may_be_off_and_a_tenth_at_least(
    store: Store, name: str, off: float | None, words: tuple[str, ...], least: float
) -> None:
    """The interval of `node_pods_per_s` is a spread across hosts, not an uncertainty."""
    low, high = (None, None) if off is None else (800.0 - off, 800.0 + off)
    one = phase(figure(name, 800.0, low=low, high=high))
    where = store(run(number, one) for number in range(10))
    (metric,) = document(where, *words)["metrics"]
    assert (metric["worse"], metric["precision"]) == ("lower", pytest.approx(least))


def test_a_terminal_says_whose_history_it_is(store: Store) -> None:
    where = store(nights(SLOWER + 1))
    shown = called("--store", where, "--metric", READY).stdout.splitlines()
    runs = SLOWER + 2 - len(MISSING)
    assert shown[0] == (f"HISTORY   suite nightly on lab, {runs} runs up to 2026-10-20T14:13:20Z")
    assert f"    changed: kubelet {OLD} -> {NEW} on node1, node2" in shown
    assert shown[-1] == f"  {READY} +50.0% since 2026-10-19T14:13:20Z"


def test_only_what_the_newest_run_was_to_measure_is_judged(store: Store) -> None:
    """Otherwise a phase that was removed from the suite would stay unknown forever."""
    where = store((*nights(SLOWER + 1), run(SLOWER + 2, phase(name="cpu"))))
    assert document(where)["metrics"] == []
    void = replace(night(SLOWER + 3).phases[0], figures=(), doubt="void", verdict=Verdict.UNKNOWN)
    store((run(SLOWER + 3, void),))
    found = document(where)
    assert {one["unknown"] for one in found["metrics"]} == {"not measured in the latest run"}
    assert len(found["metrics"]) == 3


def test_a_metric_has_one_name_whatever_else_was_measured_that_night(store: Store) -> None:
    """One queue is full in every run, the other only in some."""
    full, rare = (PastFigure(Measurement("wait_s", 1.0, queue), queue) for queue in ("full", "rare"))
    where = store(run(number, phase(full, rare, name="api")) for number in range(10))
    names = [one["metric"] for one in document(where)["metrics"]]
    assert names == ["api/wait_s (full)", "api/wait_s (rare)"]
    store((run(10, phase(full, name="api")),))
    assert [one["metric"] for one in document(where)["metrics"]] == names[:1]


def test_i4_what_few_runs_have_measured_is_no_pass(store: Store) -> None:
    where = store(nights(8))
    found = document(where)
    assert (found["exit_code"], found["verdict"]) == (6, "unknown")
    assert found["too_new"][READY] == 9
    assert "TOO NEW   3 metrics: fewer than 10 runs" in called("--store", where).stdout
    assert document(where, "--metric", READY)["too_new"] == {READY: 9}
    store((night(9),))
    assert document(where)["exit_code"] == 0


def test_each_suite_has_a_history_of_its_own(store: Store) -> None:
    other = (replace(one, suite="smoke", run=f"s{one.run}") for one in nights(9))
    where = store((*nights(SLOWER + 1), *other))
    assert document(where, "--suite", "smoke")["exit_code"] == 0
    assert document(where)["suite"] == "nightly"
    missing = called("--store", where, "--suite", "x").exception
    assert isinstance(missing, ConfigError)
    assert "no matching run" in str(missing)


def test_a_run_is_judged_beside_those_before_it_whoever_ran_later(store: Store) -> None:
    with open_store(str(store(nights(20)))) as kept:
        found = read(kept, night(15), Rules())
    assert (found.past[-1].run, found.history.runs[-1].name) == ("r15", "r15")


def test_options_of_the_store_are_none_of_a_file(store: Store) -> None:
    where = store(nights(0))
    assert called(where, "--suite", "nightly").exit_code == 2


def acks(folder: Path, run: str, expires: str) -> str:
    path = folder / "acks.yaml"
    entries = (
        f"- {{metric: {metric}, run: {run}, reason: the new kubelet, expires: {expires}}}\n" for metric in (CPU, READY)
    )
    path.write_text("".join(entries))
    return str(path)


def test_a_known_regression_is_muted_until_its_acceptance_expires(store: Store, tmp_path: Path) -> None:
    where = store(nights(SLOWER + 2))
    found = document(where, "--ack", acks(tmp_path, f"r{SLOWER}", "2027-01-31"))
    assert (found["exit_code"], changes(found)) == (0, [])
    assert [(one["metric"], one["reason"]) for one in found["known"]] == [
        (CPU, "the new kubelet"),
        (READY, "the new kubelet"),
    ]
    shown = called("--store", where, "--ack", tmp_path / "acks.yaml").stdout
    assert f"ACKED     {READY} +50.0% since 2026-10-19T14:13:20Z; until" in shown
    found = document(where, "--ack", acks(tmp_path, f"r{SLOWER}", "2026-10-21"))
    assert (found["exit_code"], len(changes(found)), found["known"]) == (8, 2, [])
    shown = called("--store", where, "--ack", tmp_path / "acks.yaml").stdout
    assert f"EXPIRED   {READY} +50.0% since" in shown


def test_of_two_acceptances_of_a_change_the_longer_one_holds(store: Store, tmp_path: Path) -> None:
    where = store(nights(SLOWER + 2))
    both = [Path(acks(tmp_path, f"r{SLOWER}", day)).read_text() for day in ("2027-01-31", "2026-10-01")]
    (tmp_path / "acks.yaml").write_text("".join(both))
    assert document(where, "--ack", str(tmp_path / "acks.yaml"))["exit_code"] == 0


def test_an_acceptance_is_of_one_change_only(store: Store, tmp_path: Path) -> None:
    where = store(nights(SLOWER + 2))
    for run_, code in ((f"r{SLOWER - 1}", 0), (f"r{SLOWER + 1}", 0), ("r3", 8), ("other", 8)):
        found = document(where, "--ack", acks(tmp_path, run_, "2027-01-31"))
        assert found["exit_code"] == code, run_


def test_after_the_fix_resolved_is_said_once(store: Store, tmp_path: Path) -> None:
    known = acks(tmp_path, f"r{SLOWER}", "2027-01-31")
    where = store(nights(FIXED))
    told = []
    for number in range(FIXED + 1, FIXED + 5):
        store((night(number),))
        told.append([one for one in changes(document(where, "--ack", known)) if one[0] == READY])
    assert told == [
        [(READY, f"r{SLOWER}", "resolved"), (READY, f"r{FIXED}", "confirmed")],
        [],
        [],
        [],
    ]
