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
