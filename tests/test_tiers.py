"""The fixed set of `make test` covers every invariant, and the lab tests are ordered by profile."""

import importlib
import re
from functools import cache

import pytest

from tests.support.paths import ROOT

TESTS = ROOT / "tests"
INVARIANTS = {
    name: set(re.findall(r"`(test_\w+)`", row))
    for name, row in re.findall(r"(?m)^\| (I\d+) (.*)", (ROOT / "ARCHITECTURE.md").read_text())
}
"""The tests that ARCHITECTURE.md names for each invariant."""
TIER_MARKERS = {"lab", "ssh", "slow", "serial", "evidence"}


@cache
def index_tests():
    """Return the modules that define each test function, by function name."""
    modules = {}
    for path in TESTS.rglob("test_*.py"):
        for name in re.findall(r"(?m)^def (test_\w+)", path.read_text()):
            modules.setdefault(name, []).append(path)
    return modules


def read_markers(path, name):
    module = importlib.import_module(".".join(path.relative_to(ROOT).with_suffix("").parts))
    on_module = getattr(module, "pytestmark", [])
    on_module = on_module if isinstance(on_module, list) else [on_module]
    return {mark.name for mark in (*on_module, *getattr(getattr(module, name), "pytestmark", []))}


def list_markers_of_tests(invariant):
    """Return the markers of each test of an invariant, without the experiments."""
    markers = [
        read_markers(path, name)
        for name, paths in index_tests().items()
        if name.startswith(f"test_{invariant.lower()}_") or name in INVARIANTS[invariant]
        for path in paths
    ]
    return [names for names in markers if "evidence" not in names]


def test_architecture_lists_the_invariants_and_their_tests_exist():
    assert {f"I{number}" for number in range(1, 12)} <= set(INVARIANTS)
    assert set().union(*INVARIANTS.values()) - set(index_tests()) == set()


@pytest.mark.parametrize("invariant", INVARIANTS)
def test_invariant_has_a_test_in_the_fixed_set(invariant):
    markers = list_markers_of_tests(invariant)
    assert any("ci" in names or not names & TIER_MARKERS for names in markers), (
        f"make test runs no test of {invariant}: add one, or mark one `ci`"
    )


@pytest.mark.parametrize("invariant", ["I1", "I2", "I3", "I5", "I6", "I7"])
def test_safety_invariant_has_a_cluster_test_in_the_fixed_set(invariant):
    markers = list_markers_of_tests(invariant)
    assert any({"lab", "ci"} <= names and "no_cluster" not in names for names in markers), (
        f"make test runs no test of {invariant} on the lab: mark one `ci`"
    )


def test_lab_tests_are_grouped_by_profile(pytester):
    pytester.makeini("[pytest]\nmarkers =\n lab\n no_cluster")
    pytester.makeconftest("from tests.conftest import pytest_collection_modifyitems")
    pytester.makepyfile(
        """
        from pytest import mark

        @mark.lab(profile="stock")
        def test_stock(): ...
        @mark.lab
        def test_plain_1(): ...
        @mark.lab(profile=None)
        def test_down(): ...
        @mark.lab
        def test_plain_2(): ...
        @mark.lab
        @mark.no_cluster
        def test_etcd(): ...
        """
    )
    calls = pytester.inline_run().getcalls("pytest_runtest_call")
    names = [call.item.name.removeprefix("test_") for call in calls]
    assert names == ["etcd", "plain_1", "plain_2", "down", "stock"]


def test_only_files_that_name_the_ci_marker_are_collected(pytester):
    pytester.makeini("[pytest]\nmarkers = ci")
    pytester.makeconftest("from tests.conftest import pytest_addoption, pytest_ignore_collect")
    marked = "import pytest\n@pytest.mark.ci\ndef test_it(): ..."
    pytester.makepyfile(**{"folder/test_marked": marked, "folder/test_unmarked": "def test_it(): ..."})
    items, _ = pytester.inline_genitems("--only-ci-files")
    assert [item.path.name for item in items] == ["test_marked.py"]
    items, _ = pytester.inline_genitems()
    assert len(items) == 2


def test_ci_marker_from_another_file_is_refused(pytester):
    pytester.makeini("[pytest]\nmarkers = ci")
    pytester.makeconftest("from tests.conftest import pytest_collection_modifyitems")
    pytester.makepyfile(
        marks="import pytest\nfixed = pytest.mark.ci", test_hidden="import marks\n@marks.fixed\ndef test_it(): ..."
    )
    assert pytester.inline_run().ret == pytest.ExitCode.USAGE_ERROR


@pytest.mark.slow
def test_tests_above_half_of_their_time_limit_are_listed(pytester, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    pytester.makeconftest(
        """
        def pytest_runtest_makereport(call):
            call.duration = 20  # Each of setup, call and teardown.
        """
    )
    pytester.makepyfile(
        test_a="""
        from pytest import mark

        def test_default(): ...
        @mark.timeout(120)
        def test_half(): ...
        @mark.timeout(39, func_only=True)
        def test_long_call(): ...
        @mark.timeout(40, func_only=True)
        def test_long_fixture(): ...
        @mark.timeout(0)
        def test_unlimited(): ...
        """
    )
    result = pytester.runpytest_subprocess("-p", "tests.support.time_limits", "--timeout=100", "-n1")
    result.assert_outcomes(passed=5)
    listed = re.findall(r"NEAR LIMIT test_a.py::(.*):", result.stdout.str())
    assert listed == ["test_default took 60 s of 100 s", "test_long_call took 20 s of 39 s"]
