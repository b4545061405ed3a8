"""Which tests are in the fixed set of `make test`, and in what order the lab tests run."""

from pathlib import Path

import pytest

from stressor.lab.presets import ProfileName
from tests.support.paths import ROOT

DEFAULT_PROFILE = "plain"
COMPAT = ROOT / "tests" / "compat"


def mark_compat_tests(items: list[pytest.Item]) -> None:
    """Put every compatibility test into the fixed set, so that a new one cannot be left out."""
    for item in items:
        if item.path.is_relative_to(COMPAT):
            item.add_marker(pytest.mark.ci)


def is_ci_file(path: Path) -> bool:
    """Return whether a file may hold tests of the fixed set, without the cost of importing it."""
    return path.is_relative_to(COMPAT) or b"mark.ci" in path.read_bytes()


def check_ci_files(items: list[pytest.Item]) -> None:
    """Refuse a `ci` test that `make test` would silently leave out. `make check` runs this on every file."""
    for path in {item.path for item in items if item.get_closest_marker("ci")}:
        if not is_ci_file(path):
            raise pytest.UsageError(f"make test would not collect {path}: write `pytest.mark.ci` in that file")


def rank_by_lab_profile(item: pytest.Item) -> tuple[int, int]:
    """Return a sort key under which each profile of the lab is brought up once.

    Tests without a cluster come first, then the default profile, then the tests that start and
    stop labs themselves (`profile=None`), then the other profiles in the order of their
    definition, which puts those that are slow to leave last.
    """
    marks = list(item.iter_markers("lab"))
    if not marks or item.get_closest_marker("no_cluster"):
        return (0, 0)
    profile = next((m.kwargs["profile"] for m in marks if "profile" in m.kwargs), DEFAULT_PROFILE)
    if profile == DEFAULT_PROFILE:
        return (1, 0)
    return (2, 0) if profile is None else (3, list(ProfileName).index(ProfileName(profile)))
