"""Mutation test: the simulation must catch each bug that is injected into the controller."""

from pathlib import Path

import pytest

from tests.support.mutants import MUTANTS, find_catching_seed


@pytest.mark.slow
@pytest.mark.timeout(240)
@pytest.mark.parametrize("name", MUTANTS)
def test_injected_controller_bug_is_caught(name: str, tmp_path: Path) -> None:
    assert find_catching_seed(name, tmp_path).startswith("seed ")
