"""Fixtures and hooks shared by all tests."""

import signal
import subprocess
import sys
from collections.abc import Generator
from pathlib import Path

import pytest
from hypothesis import settings

from stressor.access.ssh.refusals import REFUSALS
from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline
from stressor.base.model.hosts import Host, Role, Route
from tests.e2e.harness import LabHarness
from tests.support.tiers import DEFAULT_PROFILE, check_ci_files, is_ci_file, mark_compat_tests, rank_by_lab_profile

pytest_plugins = ["pytester", "tests.support.evidence", "tests.support.time_limits"]

DEFAULT_SPINDLE_MS = "1"
# No deadline: an example's duration depends on machine load. Examples are deterministic, so that an unrelated change
# does not fail on a new one. Use `--hypothesis-profile=new` to search for new ones.
settings.register_profile("new", deadline=None, derandomize=False)
settings.register_profile("same", deadline=None, derandomize=True)
settings.load_profile("same")


def pytest_configure():
    """`nohup` and a script's `&` ignore these signals, and the commands that tests interrupt would inherit that."""
    for number in (signal.SIGINT, signal.SIGHUP, signal.SIGQUIT):
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler if number == signal.SIGINT else lambda *_: None)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--only-ci-files", action="store_true", help="Save time: skip the files without a `ci` test.")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    if config.getoption("--only-ci-files") and collection_path.match("test_*.py") and not is_ci_file(collection_path):
        return True
    return None


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Generator[None]:
    mark_compat_tests(items)  # Before `-m` selects.
    check_ci_files(items)
    yield
    items.sort(key=rank_by_lab_profile)


@pytest.fixture(scope="session")
def lab() -> LabHarness:
    """Start and heal the lab. It stays up for later tests."""
    for args in (("up", "--profile", DEFAULT_PROFILE), ("heal",), ("break", "spindle", "--ms", DEFAULT_SPINDLE_MS)):
        subprocess.run((sys.executable, "-m", "stressor", "lab", *args), check=True, timeout=1500)
    bed = LabHarness.from_lab()
    # Runs require a drill, which is valid for a month.
    if bed.stressor("preflight", "--only", "drill").returncode != 0:
        drilled = bed.stressor("drill")
        assert drilled.returncode == 0, drilled.stdout
    return bed


# Fixtures shared by the command-line tests.


@pytest.fixture
def state(tmp_path: Path) -> Path:
    """A cluster of one host behind a closed port."""
    role = frozenset({Role.CONTROL_PLANE})
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (Host("cp1", (Route("127.0.0.1", 1),), role),)))
    return tmp_path


@pytest.fixture(autouse=True)
def forget_refused_logins():
    """Tests reuse host names, and each stands for a new process."""
    REFUSALS.clear()
