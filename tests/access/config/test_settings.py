"""Tests for settings precedence: flag, environment, project, user, system, default."""

import os
from pathlib import Path

import pytest

from stressor.access.config.settings import (
    SETTING_KEYS,
    ConfigLayer,
    ResolvedSettings,
    Settings,
    check_file_permissions,
    load_settings,
    resolve_settings,
)
from stressor.base.common.config_files import find_project_file
from stressor.base.common.log import LogLevel
from stressor.base.errors import ConfigError
from tests.support.paths import ROOT

ENV = {"STRESSOR_STATE": "/state", "STRESSOR_INVENTORY": "/env.yaml"}


class ConfigDirs:
    """A home directory, a system file, and a project with a nested working directory."""

    def __init__(self, path: Path) -> None:
        self.user = path / "home" / ".config" / "stressor" / "config.yaml"
        self.system = path / "etc" / "config.yaml"
        self.root, self.cwd = path / "project", path / "project" / "deep" / "er"
        self.project = self.root / "stressor.yaml"
        self.env = {"HOME": str(path / "home"), "STRESSOR_STATE": str(path / "state")}
        for folder in (self.user.parent, self.system.parent, self.cwd):
            folder.mkdir(parents=True)

    def resolve(self, env: dict[str, str] | None = None, **flags: object) -> ResolvedSettings:
        return resolve_settings({**self.env, **(env or {})}, flags=flags, cwd=self.cwd, system=self.system)

    def load(self, flag: str | None = None, **env: str) -> Settings:
        full_env = {**self.env, **env}
        return load_settings(full_env, inventory_flag=flag, cwd=self.cwd, system=self.system)

    def collect_errors(self, env: dict[str, str] | None = None, **flags: object) -> tuple[str, ...]:
        with pytest.raises(ConfigError) as raised:
            self.resolve(env, **flags)
        return raised.value.problems


@pytest.fixture
def dirs(tmp_path: Path) -> ConfigDirs:
    return ConfigDirs(tmp_path)


def test_a_flag_beats_the_environment(dirs: ConfigDirs) -> None:
    result = dirs.load("/flag.yaml", **ENV)
    assert result.inventory_path == Path("/flag.yaml")
    result = dirs.load(**ENV)
    assert result.inventory_path == Path("/env.yaml")
    assert result.state_dir == Path("/state")


def test_missing_inventory_is_an_error(dirs: ConfigDirs) -> None:
    with pytest.raises(ConfigError, match="pass --inventory"):
        dirs.load(**{**ENV, "STRESSOR_INVENTORY": ""})


def test_each_layer_overrides_lower_ones_and_records_them(dirs: ConfigDirs) -> None:
    dirs.system.write_text("image: system\n")
    dirs.user.write_text("# mine\nimage: user\n")
    dirs.project.write_text("image: project\n")
    env = {"STRESSOR_IMAGE": "environment"}
    result = {item.key.name: item for item in dirs.resolve(env, image="flag").settings}["image"]
    assert [(str(item.origin), item.value) for item in (result.effective, *result.overridden)] == [
        ("--image", "flag"),
        ("$STRESSOR_IMAGE", "environment"),
        (f"{dirs.project}:1", "project"),
        (f"{dirs.user}:2", "user"),
        (f"{dirs.system}:1", "system"),
    ]
    expected = ("environment", "project", "user", "system")
    for lower, gone in zip(expected, (None, None, dirs.project, dirs.user), strict=True):
        if gone is not None:
            gone.unlink()
        now = dirs.resolve(env if lower == "environment" else {}).get_effective("image")
        assert (now.value, now.origin.layer) == (lower, ConfigLayer(lower))
    dirs.system.unlink()
    assert dirs.resolve().get_effective("image").value is None


def test_layers_are_merged_key_by_key(dirs: ConfigDirs) -> None:
    dirs.project.write_text("inventory: site.yaml\n")
    dirs.user.write_text("image: registry.example/load:1\ninventory: /elsewhere.yaml\n")
    dirs.system.write_text("election_timeout: 2500ms\nlog_level: info\n")
    result = dirs.load()
    assert result.inventory_path == dirs.root / "site.yaml"
    assert result.image == "registry.example/load:1"
    assert result.election_timeout_s == 2.5
    assert result.log_level is LogLevel.INFO
    assert result.log_file is None


def test_file_paths_are_relative_to_the_file_and_option_paths_unchanged(dirs: ConfigDirs) -> None:
    dirs.project.write_text("inventory: inventories/a.yaml\nlog_file: ~/stressor.log\n")
    result = dirs.resolve()
    assert result.get_effective("inventory").value == str(dirs.root / "inventories/a.yaml")
    assert result.log_file == dirs.user.parents[2] / "stressor.log"
    assert dirs.resolve(inventory="b.yaml").get_effective("inventory").value == "b.yaml"
    assert dirs.resolve({"STRESSOR_LOG_FILE": "c.log"}).log_file == Path("c.log")


def test_a_history_is_a_file_or_a_url_without_a_password(dirs: ConfigDirs) -> None:
    dirs.project.write_text("history: team.db\n")
    assert dirs.resolve().get_effective("history").value == str(dirs.root / "team.db")
    url = "postgresql://ops@[::1]:5432/stressor?passfile=/run/pgpass"
    dirs.project.write_text(f"history: {url}\n")
    assert dirs.resolve().get_effective("history").value == url
    for rest in ("ops:secret@db/s", "ops:/secret@db/s", "ops@db/s?sslmode=require&password=secret"):
        (error,) = dirs.collect_errors({"STRESSOR_HISTORY": f"postgresql://{rest}"})
        assert "~/.pgpass" in error
        assert "secret" not in error
    for keywords in ("host=db password=secret", "password = 'secret' dbname=s", "Server=db;Password=secret"):
        (error,) = dirs.collect_errors({"STRESSOR_HISTORY": keywords})
        assert "postgresql://" in error
        assert "secret" not in error


def test_only_values_from_files_are_announced(dirs: ConfigDirs) -> None:
    dirs.project.write_text("inventory: /site.yaml\nlog_level: debug\nelection_timeout: 5s\n")
    assert dirs.load().notes == (
        f"election_timeout 5s (from {dirs.project}:3)",
        f"inventory /site.yaml (from {dirs.project}:1)",
    )
    assert dirs.load("/other.yaml").notes == (f"election_timeout 5s (from {dirs.project}:3)",)


def test_errors_of_all_layers_are_reported_with_their_origin(dirs: ConfigDirs) -> None:
    dirs.project.write_text("inventroy: a\nelection_timeout: 10\nimage: !vault x\n")
    dirs.user.write_text("log_level: loud\nlog_level: info\n")
    dirs.system.write_text("- a\n")
    env = {"STRESSOR_ELECTION_TIMEOUT": "0s"}
    assert dirs.collect_errors(env, election_timeout=-1.0, log_level="x") == (
        "--election-timeout: timeout is -1 s: it must be above 0",
        "-v, -q: `x` is not a log level: use one of debug, info, warning, error",
        "$STRESSOR_ELECTION_TIMEOUT: timeout is 0 s: it must be above 0",
        f"{dirs.project}:1: unknown key `inventroy` (did you mean `inventory`?)",
        f"{dirs.project}:2: `election_timeout`: `10` is not a duration: write it like 90s, 10m or 2h",
        f"{dirs.project}:3: `image`: a value tagged `!vault` is not supported: stressor has no vault key",
        f"{dirs.user}:1: `log_level`: `loud` is not a log level: use one of debug, info, warning, error",
        f"{dirs.user}:2: duplicate key `log_level` (first on line 1)",
        f"{dirs.system}:1: the file must be a mapping of names to values",
    )


@pytest.mark.parametrize("text", ["inventory:\n", "inventory: ''\n", "inventory: 7\n"])
def test_empty_or_non_text_value_in_a_file_is_an_error(dirs: ConfigDirs, text: str) -> None:
    dirs.user.write_text(text)
    assert dirs.collect_errors()[0].startswith(f"{dirs.user}:1: `inventory`: ")


def test_i6_state_directory_cannot_be_set_in_a_file(dirs: ConfigDirs) -> None:
    dirs.user.write_text("state: /srv/stressor\n")
    (error,) = dirs.collect_errors()
    assert error.startswith(f"{dirs.user}:1: `state` cannot be set in a file")
    assert "export STRESSOR_STATE=" in error


@pytest.mark.parametrize("text", ["", "\n\n", "# nothing yet\n  # nor here\n"])
def test_an_empty_file_sets_nothing(dirs: ConfigDirs, text: str) -> None:
    dirs.user.write_text(text)
    assert dirs.resolve().get_effective("image").value is None


def test_the_project_file_is_the_nearest_one_up_to_the_folder_with_git(dirs: ConfigDirs) -> None:
    above = dirs.root.parent / "stressor.yaml"
    above.write_text("image: above\n")
    assert find_project_file(dirs.cwd) == above
    (dirs.root / ".git").mkdir()
    assert find_project_file(dirs.cwd) is None
    dirs.project.write_text("image: root\n")
    assert find_project_file(dirs.cwd) == dirs.project
    (dirs.cwd / "stressor.yaml").write_text("log_level: info\n")
    assert find_project_file(dirs.cwd) == dirs.cwd / "stressor.yaml"
    assert dirs.resolve().get_effective("image").value is None, "the nearest file only"


def test_explicit_project_file_replaces_the_search(dirs: ConfigDirs) -> None:
    dirs.project.write_text("image: found\n")
    named = dirs.root / "other.yaml"
    named.write_text("image: named\n")
    named.chmod(0o666)
    result = dirs.resolve({"STRESSOR_CONFIG": str(named)}).get_effective("image")
    assert (result.value, str(result.origin)) == ("named", f"{named}:1")
    assert dirs.resolve({"STRESSOR_CONFIG": "/dev/null"}).get_effective("image").value is None
    (error,) = dirs.collect_errors({"STRESSOR_CONFIG": "/nowhere.yaml"})
    assert error == "/nowhere.yaml:1: cannot be read: No such file or directory"


def test_a_relative_xdg_folder_is_ignored(dirs: ConfigDirs, tmp_path: Path) -> None:
    dirs.user.write_text("image: home\n")
    assert dirs.resolve({"XDG_CONFIG_HOME": "relative"}).get_effective("image").value == "home"
    other = tmp_path / "xdg" / "stressor" / "config.yaml"
    other.parent.mkdir(parents=True)
    other.write_text("image: xdg\n")
    assert dirs.resolve({"XDG_CONFIG_HOME": str(tmp_path / "xdg")}).get_effective("image").value == "xdg"


def test_world_writable_file_is_rejected_not_skipped(dirs: ConfigDirs) -> None:
    dirs.user.write_text("inventory: /mine.yaml\n")
    dirs.project.write_text("inventory: /theirs.yaml\n")
    dirs.project.chmod(0o666)
    assert dirs.collect_errors() == (f"{dirs.project}: is world-writable: chmod o-w it",)
    dirs.project.chmod(0o664)
    assert dirs.resolve().notes[0] == f"{dirs.project}: is group-writable: chmod g-w it"
    dirs.project.chmod(0o644)
    dirs.root.chmod(0o777)
    assert dirs.collect_errors() == (f"{dirs.project}: is in a world-writable directory: chmod o-w the directory",)
    dirs.root.chmod(0o1777)
    assert len(dirs.resolve().notes) == 1, "others cannot rename in a sticky folder"


@pytest.mark.parametrize(
    ("owner", "current_uid", "refused"), [(0, 1000, False), (1000, 1000, False), (1001, 1000, True)]
)
def test_file_owned_by_another_user_is_rejected(owner: int, current_uid: int, refused: bool) -> None:
    problem = check_file_permissions(owner, 0o100644, 0o40755, current_uid)
    assert (problem is not None and "export STRESSOR_CONFIG=FILE" in problem) is refused


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
def test_root_rejects_a_file_owned_by_a_user(dirs: ConfigDirs) -> None:
    dirs.project.write_text("inventory: /theirs.yaml\n")
    os.chown(dirs.project, 12345, 12345)
    (error,) = dirs.collect_errors()
    assert error.startswith(f"{dirs.project}: is owned by uid 12345")
    assert dirs.resolve({"STRESSOR_CONFIG": str(dirs.project)}).settings


def test_the_state_folder_comes_from_the_environment_alone(dirs: ConfigDirs) -> None:
    result = dirs.resolve()
    assert (result.state_dir, str(result.state_origin)) == (Path(dirs.env["STRESSOR_STATE"]), "$STRESSOR_STATE")
    del dirs.env["STRESSOR_STATE"]
    assert str(dirs.resolve({"XDG_STATE_HOME": "/x"}).state_origin) == "$XDG_STATE_HOME"
    assert str(dirs.resolve({"XDG_STATE_HOME": "x"}).state_origin) == "default"


def test_the_docs_table_has_every_key_with_its_option_and_variable() -> None:
    text = (ROOT / "docs" / "reference" / "inventory.md").read_text()
    section = text.partition("\n## Settings\n")[2].partition("\n## ")[0]
    rows = [line.split("|")[1:] for line in section.splitlines() if line.startswith("| `")]
    rows_by_key = {row[0].strip().strip("`"): row for row in rows}
    assert set(rows_by_key) == {key.name for key in SETTING_KEYS}
    for key in SETTING_KEYS:
        _, option, variable, *_ = rows_by_key[key.name]
        assert variable.strip() == f"`{key.variable}`"
        assert key.flag.split(",")[0] in option
