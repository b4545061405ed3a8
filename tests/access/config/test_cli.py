"""Tests for `stressor config view` and its warnings about misspelled variables."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from stressor.access.config.cli import find_misspelled_variables


class Workspace:
    """A project directory and a home directory. Each command runs in a child process."""

    def __init__(self, path: Path) -> None:
        self.path, self.home = path, path / "home"
        self.cwd = path / "project" / "deep"
        self.project = path / "project" / "stressor.yaml"
        self.user = self.home / ".config" / "stressor" / "config.yaml"
        for folder in (self.cwd, self.user.parent):
            folder.mkdir(parents=True)
        (path / "project" / ".git").mkdir()

    def run_stressor(self, *args: str, **env: str) -> subprocess.CompletedProcess[str]:
        clean = {k: v for k, v in os.environ.items() if not k.startswith(("STRESSOR_", "XDG_"))}
        overrides = {"HOME": str(self.home), "STRESSOR_STATE": str(self.path / "state"), **env}
        return subprocess.run(
            (sys.executable, "-m", "stressor", *args),
            cwd=self.cwd,
            env={"PYTHONPATH": os.pathsep.join(sys.path), **clean, **overrides},
            capture_output=True,
            text=True,
            timeout=50,
            check=False,
        )


@pytest.fixture
def workspace(tmp_path: Path) -> Workspace:
    return Workspace(tmp_path)


def test_view_lists_every_key_with_its_value(workspace: Workspace) -> None:
    workspace.project.write_text("inventory: site.yaml\n")
    workspace.user.write_text("inventory: /mine.yaml\n")
    result = workspace.run_stressor("config", "view")
    assert (result.returncode, result.stderr) == (0, "")
    assert result.stdout.splitlines() == [
        "election_timeout = 1s",
        "history = (history.db in the state directory)",
        "image = (stressor_load_image of the inventory)",
        f"inventory = {workspace.project.parent}/site.yaml",
        "log_file = (none)",
        "log_level = warning",
        f"state = {workspace.path}/state",
    ]


def test_show_origin_names_file_and_line_and_what_was_overridden(workspace: Workspace) -> None:
    workspace.project.write_text("# ours\ninventory: site.yaml\n")
    workspace.user.write_text("inventory: /mine.yaml\nelection_timeout: 1500ms\n")
    result = workspace.run_stressor("-vv", "config", "view", "--show-origin", STRESSOR_IMAGE="load:2")
    assert (result.returncode, result.stderr) == (0, "")
    rows, files = result.stdout.split("\n\n")
    assert [line.split(maxsplit=1) for line in rows.splitlines() if "-v" not in line] == [
        [f"{workspace.user}:2", "election_timeout = 1.5s"],
        ["default", "overrides 1s"],
        ["default", "history = (history.db in the state directory)"],
        ["$STRESSOR_IMAGE", "image = load:2"],
        [f"{workspace.project}:2", f"inventory = {workspace.project.parent}/site.yaml"],
        [f"{workspace.user}:1", "overrides /mine.yaml"],
        ["default", "log_file = (none)"],
        ["default", "overrides warning"],
        ["$STRESSOR_STATE", f"state = {workspace.path}/state"],
    ]
    assert any(line.startswith("-v, -q ") and "log_level = debug" in line for line in rows.split("\n"))
    paths = dict(line.split(maxsplit=1) for line in files.splitlines())
    assert paths["project"] == str(workspace.project)
    assert paths["user"] == str(workspace.user)
    assert paths["system"].startswith("/etc/stressor/config.yaml")


def test_json_has_the_common_envelope_and_all_settings(workspace: Workspace) -> None:
    workspace.project.write_text("inventory: site.yaml\n")
    result = workspace.run_stressor("-v", "--log-file", "a.log", "config", "view", "-o", "json")
    document = json.loads(result.stdout)
    assert list(document)[:4] == ["schema_version", "verdict", "exit_code", "next_command"]
    assert (document["verdict"], document["exit_code"]) == ("pass", 0)
    assert document["next_command"] == "stressor preflight"
    keys = {item["key"]: item for item in document["settings"]}
    assert keys["inventory"] == {
        "key": "inventory",
        "value": f"{workspace.project.parent}/site.yaml",
        "layer": "project",
        "origin": f"{workspace.project}:1",
        "file": str(workspace.project),
        "line": 1,
        "overrides": [],
    }
    assert [item["value"] for item in keys["log_level"]["overrides"]] == ["warning"]
    assert (keys["log_file"]["value"], keys["log_file"]["layer"]) == ("a.log", "flag")
    assert (keys["image"]["value"], keys["image"]["file"]) == (None, None)
    assert keys["election_timeout"]["value"] == 1.0
    assert keys["state"]["origin"] == "$STRESSOR_STATE"
    assert [item["layer"] for item in document["files"]] == ["project", "user", "system"]
    assert not (workspace.cwd / "a.log").exists(), "viewing opens no log"


def test_json_without_an_inventory_says_how_to_name_one(workspace: Workspace) -> None:
    document = json.loads(workspace.run_stressor("config", "view", "-o", "json").stdout)
    assert document["next_command"] == "export STRESSOR_INVENTORY=FILE"
    assert document["files"][0] == {"layer": "project", "path": None, "exists": False}


def test_invalid_file_exits_2_with_file_and_line(workspace: Workspace) -> None:
    workspace.project.write_text("inventroy: site.yaml\n")
    result = workspace.run_stressor("config", "view", "-o", "json")
    assert (result.returncode, result.stdout) == (2, "")
    assert f"{workspace.project}:1: unknown key `inventroy` (did you mean `inventory`?)" in result.stderr


def test_verbose_and_quiet_contradict_each_other(workspace: Workspace) -> None:
    result = workspace.run_stressor("-v", "-q", "config", "view")
    assert result.returncode == 2
    assert "--verbose and --quiet cannot be used together" in result.stderr


def test_misspelled_variable_warns_and_unrelated_one_does_not(workspace: Workspace) -> None:
    env = {
        "STRESSOR_INVENTROY": "x",
        "STRESSOR_INVENTORY": "x",
        "STRESSOR_STATE": "x",
        "STRESSOR_SERVICE_HOST": "10.0.0.1",
        "INVENTORY": "x",
    }
    line = "$STRESSOR_INVENTROY is not a known variable (did you mean $STRESSOR_INVENTORY?)"
    assert list(find_misspelled_variables(env)) == [line]
    result = workspace.run_stressor("config", "view", STRESSOR_INVENTROY="x")
    assert result.stderr == f"WARNING  {line}\n"
