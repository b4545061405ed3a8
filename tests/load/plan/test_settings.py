"""Config files and environment variables affect new plans, but not saved ones."""

from pathlib import Path

import pytest

from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError
from stressor.load.plan.service import PlanSource, load_plan_source
from tests.load.plan.test_service import PlanDirectory


@pytest.fixture
def folder(tmp_path: Path) -> PlanDirectory:
    return PlanDirectory(tmp_path)


def load_source(
    folder: PlanDirectory, env: dict[str, str] | None = None, options: RunOptions | None = None
) -> PlanSource:
    base_env = {"STRESSOR_CONFIG": str(folder.path / "stressor.yaml"), "HOME": str(folder.path)}
    return load_plan_source(folder.phases, options or RunOptions(), {**base_env, **(env or {})})


def test_project_file_supplies_defaults_and_is_noted(folder: PlanDirectory) -> None:
    config = folder.path / "stressor.yaml"
    config.write_text("inventory: inventory.yaml\nimage: file:1\nelection_timeout: 5s\n")
    source = load_source(folder)
    assert source.inventory_path == str(folder.inventory)
    assert (source.plan.image, source.election_timeout_s) == ("file:1", 5.0)
    assert source.inputs.image == "file:1"
    assert source.notes == (
        f"election_timeout 5s (from {config}:3)",
        f"image file:1 (from {config}:2)",
        f"inventory {folder.inventory} (from {config}:1)",
        "n1: limits use an election timeout of 1 s (etcd's default, until stressor preflight has read the real one), "
        "not 5 s",
    )


def test_options_override_variables_which_override_the_file(folder: PlanDirectory) -> None:
    (folder.path / "stressor.yaml").write_text("inventory: inventory.yaml\nimage: file:1\n")
    variables = {"STRESSOR_IMAGE": "env:1", "STRESSOR_ELECTION_TIMEOUT": "2s"}
    source = load_source(folder, variables)
    assert (source.plan.image, source.election_timeout_s) == ("env:1", 2.0)
    options = RunOptions(image="option:1", election_timeout_s=3.0)
    source = load_source(folder, variables, options)
    assert (source.plan.image, source.election_timeout_s) == ("option:1", 3.0)
    assert source.notes[:-1] == (f"inventory {folder.inventory} (from {folder.path}/stressor.yaml:1)",)


def test_saved_plan_ignores_config_files_and_variables(folder: PlanDirectory) -> None:
    folder.write_plan_file()
    broken = folder.path / "stressor.yaml"
    broken.write_text("inventroy: x\n")
    env = {"STRESSOR_CONFIG": str(broken), "STRESSOR_IMAGE": "env:1"}
    source = load_plan_source(folder.plan, RunOptions(), env)
    assert source.plan.image != "env:1"
    with pytest.raises(ConfigError, match="unknown key `inventroy`"):
        load_plan_source(folder.phases, RunOptions(), env)


def test_zero_election_timeout_is_an_error(folder: PlanDirectory) -> None:
    (folder.path / "stressor.yaml").write_text("inventory: inventory.yaml\n")
    with pytest.raises(ConfigError, match="--election-timeout: timeout is 0 s"):
        load_source(folder, options=RunOptions(election_timeout_s=0.0))
