"""Resolve settings from options, STRESSOR_* variables, the project, user and system files, and defaults.

The project file selects the cluster that gets load. A file that other users can write is therefore rejected, not
skipped: skipping it would silently select another inventory.

Emergency commands never import this module, which is why the state directory cannot be set in a file.
"""

import os
import re
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from stressor.access.config.values import parse_text, require_literal
from stressor.access.config.yaml_loader import (
    FileError,
    YamlDocument,
    did_you_mean,
    mask_key,
    parse_yaml,
    raise_if_errors,
)
from stressor.access.state.lifeline import get_state_dir
from stressor.base.common import userfile
from stressor.base.common.config_files import (
    CONFIG_VARIABLE,
    SYSTEM_FILE,
    find_project_file,
    get_home_dir,
    locate_user_file,
)
from stressor.base.common.fs import path_exists
from stressor.base.common.log import LogLevel
from stressor.base.common.units import format_number, parse_duration
from stressor.base.errors import ConfigError

ELECTION_TIMEOUT_S = 1.0
"""etcd's default, as kubeadm leaves it."""
_PASSWORD = re.compile(r"://[^:/]*:[^@]*@|^[^:/]*:(?!//)[^@]*@|://.*[?&](ssl)?password=", re.DOTALL)
"""Matches a password in a SQLAlchemy URL (any characters), also without its scheme, or in a libpq parameter."""
_CONNECTION_KEYWORD = re.compile(r"(^|[\s;])(host|hostaddr|dbname|user|service|(ssl)?password)\s*=", re.IGNORECASE)
STATE_KEY_ERROR = (
    "`state` cannot be set in a file, because `stressor abort` needs no config files: export STRESSOR_STATE=FOLDER"
)

SettingValue = str | float
"""Seconds for a duration, otherwise text."""


class ConfigLayer(StrEnum):
    """Sources of settings, highest precedence first."""

    FLAG = "flag"
    ENVIRONMENT = "environment"
    PROJECT = "project"
    USER = "user"
    SYSTEM = "system"
    DEFAULT = "default"


@dataclass(frozen=True, slots=True)
class SettingOrigin:
    """The source of a value: an option, `$VARIABLE`, or a file and line (0 if none)."""

    layer: ConfigLayer
    name: str = ""
    line: int = 0

    def __str__(self) -> str:
        if self.layer is ConfigLayer.DEFAULT:
            return "default"
        return f"{self.name}:{self.line}" if self.line else self.name


@dataclass(frozen=True, slots=True)
class SourcedValue:
    """A value and its source. None means unset, with no default."""

    value: SettingValue | None
    origin: SettingOrigin


@dataclass(frozen=True, slots=True)
class SettingKey:
    """Definition of a setting. `parse` raises ValueError. `unset_meaning` describes the behaviour when unset."""

    name: str
    flag: str
    parse: Callable[[object], SettingValue]
    default: SettingValue | None = None
    unset_meaning: str = ""
    is_path: bool = False

    @property
    def variable(self) -> str:
        """The environment variable of the key."""
        return f"STRESSOR_{self.name.upper()}"

    def format_value(self, value: SettingValue | None) -> str:
        """Format the value as in a config file."""
        if value is None:
            return f"({self.unset_meaning})"
        return f"{format_number(value, 15)}s" if isinstance(value, float) else value


def _parse_timeout(value: object) -> float:
    return _require_positive(parse_duration(require_literal(value)))


def _require_positive(seconds: float) -> float:
    if not 0 < seconds < float("inf"):
        raise ValueError(f"timeout is {seconds:g} s: it must be above 0")
    return seconds


def _parse_log_level(value: object) -> str:
    level = parse_text(value)
    if level not in tuple(LogLevel):
        raise ValueError(f"`{level}` is not a log level: use one of {', '.join(LogLevel)}")
    return level


def _parse_store(value: object) -> str:
    """Reject passwords, because the URL appears in process lists, logs and `config view`."""
    location = parse_text(value)
    if _PASSWORD.search(location):
        raise ValueError("the URL contains a password: move it to ~/.pgpass, or set PGPASSWORD")
    if _CONNECTION_KEYWORD.search(location):
        raise ValueError("is a key=value connection string: write postgresql://USER@HOST/DATABASE, without a password")
    return location


SETTING_KEYS = (
    SettingKey("election_timeout", "--election-timeout", _parse_timeout, ELECTION_TIMEOUT_S),
    SettingKey("history", "--store", _parse_store, unset_meaning="history.db in the state directory", is_path=True),
    SettingKey("image", "--image", parse_text, unset_meaning="stressor_load_image of the inventory"),
    SettingKey("inventory", "--inventory", parse_text, unset_meaning="not set", is_path=True),
    SettingKey("log_file", "--log-file", parse_text, unset_meaning="none", is_path=True),
    SettingKey("log_level", "-v, -q", _parse_log_level, LogLevel.WARNING.value),
)
"""Every key that a config file may set."""
KEY_NAMES = tuple(key.name for key in SETTING_KEYS)


def parse_flag(key: SettingKey, value: object) -> SettingValue:
    """Parse an option's value. A bare number means seconds here; files and variables need a unit."""
    return _require_positive(value) if isinstance(value, float) else key.parse(value)


@dataclass(frozen=True, slots=True)
class ConfigFile:
    """A candidate config file. `path` is None if no project file was found. `trusted` skips the permission check,
    because the operator named the file."""

    layer: ConfigLayer
    path: Path | None
    exists: bool
    trusted: bool = False


def locate_config_files(env: Mapping[str, str], cwd: Path | None, system: Path = SYSTEM_FILE) -> tuple[ConfigFile, ...]:
    """Return the project, user and system files. Raises ConfigError if a path is inaccessible."""
    user = locate_user_file(env)
    return (
        _locate_project_file(env.get(CONFIG_VARIABLE), cwd),
        ConfigFile(ConfigLayer.USER, user, _file_exists(user)),
        ConfigFile(ConfigLayer.SYSTEM, system, _file_exists(system)),
    )


def _locate_project_file(explicit_path: str | None, cwd: Path | None) -> ConfigFile:
    if explicit_path:
        path = Path(explicit_path) if cwd is None else cwd / explicit_path
        return ConfigFile(ConfigLayer.PROJECT, path, exists=True, trusted=True)
    project_file = None if cwd is None else find_project_file(cwd)
    return ConfigFile(ConfigLayer.PROJECT, project_file, project_file is not None)


def _file_exists(path: Path) -> bool:
    try:
        return path_exists(path)
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error


def check_file_permissions(owner_uid: int, mode: int, folder_mode: int, current_uid: int) -> str | None:
    """Return why a config file is untrusted, as text to follow its path, or None."""
    if owner_uid not in (0, current_uid):
        return (
            f"is owned by uid {owner_uid}, who could choose the cluster that gets load: "
            f"chown it to yourself, or trust it with export {CONFIG_VARIABLE}=FILE"
        )
    if mode & stat.S_IWOTH:
        return "is world-writable: chmod o-w it"
    if folder_mode & stat.S_IWOTH and not folder_mode & stat.S_ISVTX:
        return "is in a world-writable directory: chmod o-w the directory"
    return None


def check_group_writable(file: ConfigFile) -> str | None:
    """Return a warning for a group-writable file. Not an error, because per-user groups are common."""
    if file.path is None or file.trusted or not file.exists:
        return None
    if file.path.stat().st_mode & stat.S_IWGRP:
        return f"{file.path}: is group-writable: chmod g-w it"
    return None


def read_config_file(file: ConfigFile, env: Mapping[str, str]) -> dict[str, SourcedValue]:
    """Return the values that a file sets, by key. Raises ConfigError that lists every error."""
    path = file.path
    if path is None or not file.exists:
        return {}
    if not file.trusted:
        _require_safe_permissions(path)
    text = userfile.load_text(path)
    if _is_blank(text):
        return {}
    document = parse_yaml(str(path), text)
    values: dict[str, SourcedValue] = {}
    errors = list(_collect_values(document, file, env, values))
    raise_if_errors(str(path), (*document.errors, *errors))
    return values


def _require_safe_permissions(path: Path) -> None:
    try:
        file_stat, dir_stat = path.stat(), path.parent.stat()
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error
    problem = check_file_permissions(file_stat.st_uid, file_stat.st_mode, dir_stat.st_mode, os.geteuid())
    if problem is not None:
        raise ConfigError((f"{path}: {problem}",))


def _is_blank(text: str) -> bool:
    return all(not line.strip() or line.lstrip().startswith("#") for line in text.splitlines())


def _collect_values(
    document: YamlDocument, file: ConfigFile, env: Mapping[str, str], values: dict[str, SourcedValue]
) -> Iterator[FileError]:
    """Add valid entries to `values`, and yield an error for each invalid one."""
    if not isinstance(document.data, dict):
        yield FileError(document.find_line(()), "the file must be a mapping of names to values")
        return
    keys = {key.name: key for key in SETTING_KEYS}
    for name, value in document.data.items():
        line = document.find_line((name,))
        if name not in keys:
            yield FileError(line, _describe_unknown_key(mask_key(str(name))))
            continue
        try:
            parsed = keys[name].parse(value)
        except ValueError as error:
            yield FileError(line, f"`{name}`: {error}")
            continue
        if keys[name].is_path:
            parsed = _resolve_path(document.path, str(parsed), env)
        values[name] = SourcedValue(parsed, SettingOrigin(file.layer, document.path, line))


def _describe_unknown_key(name: str) -> str:
    if name == "state":
        return STATE_KEY_ERROR
    return f"unknown key `{name}`{did_you_mean(name, KEY_NAMES)}"


def _resolve_path(config_path: str, path: str, env: Mapping[str, str]) -> str:
    """Resolve a path relative to the config file and expand `~/`. URLs are unchanged."""
    if "://" in path:
        return path
    if path.startswith("~/"):
        return str(get_home_dir(env) / path[2:])
    return str(Path(config_path).parent / path)


NO_INVENTORY_ERROR = (
    "no inventory: pass --inventory FILE, set $STRESSOR_INVENTORY, or add `inventory: FILE` to stressor.yaml"
)
_NO_FLAGS: Mapping[str, object] = frozendict()
_ANNOUNCED_KEYS = ("election_timeout", "image", "inventory")
"""Keys that decide what a run does to which cluster. A value that comes from a file is announced."""


@dataclass(frozen=True, slots=True)
class Setting:
    """A key's effective value and the values that it overrides, highest precedence first."""

    key: SettingKey
    effective: SourcedValue
    overridden: tuple[SourcedValue, ...] = ()


@dataclass(frozen=True, slots=True)
class ResolvedSettings:
    """All settings with their sources, the state directory, the config files, and permission warnings."""

    settings: tuple[Setting, ...]
    state_dir: Path
    state_origin: SettingOrigin
    files: tuple[ConfigFile, ...]
    warnings: tuple[str, ...] = ()

    def get_effective(self, name: str) -> SourcedValue:
        return next(setting.effective for setting in self.settings if setting.key.name == name)

    @property
    def log_file(self) -> Path | None:
        path = self.get_effective("log_file").value
        return None if path is None else Path(str(path))

    @property
    def log_level(self) -> LogLevel:
        """The lowest level that stderr shows."""
        return LogLevel(str(self.get_effective("log_level").value))

    @property
    def notes(self) -> tuple[str, ...]:
        """Warnings, and the values that come from files, which may be far above the working directory."""
        announced = (
            f"{key.name} {key.format_value(effective.value)} (from {effective.origin})"
            for key in SETTING_KEYS
            if key.name in _ANNOUNCED_KEYS and (effective := self.get_effective(key.name)).origin.line
        )
        return (*self.warnings, *announced)


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings of a command that needs an inventory.

    `image` is None to use the inventory's. `notes` are lines to print before starting.
    """

    state_dir: Path
    inventory_path: Path
    image: str | None
    election_timeout_s: float
    log_file: Path | None
    log_level: LogLevel
    notes: tuple[str, ...] = ()


def load_settings(
    env: Mapping[str, str],
    *,
    inventory_flag: str | None = None,
    flags: Mapping[str, object] = _NO_FLAGS,
    cwd: Path | None = None,
    system: Path = SYSTEM_FILE,
) -> Settings:
    """Resolve the settings and require an inventory, so that the cluster is never guessed. Raises ConfigError."""
    all_flags = flags if inventory_flag is None else {**flags, "inventory": inventory_flag}
    resolved = resolve_settings(env, flags=all_flags, cwd=cwd, system=system)
    inventory = resolved.get_effective("inventory")
    if inventory.value is None:
        raise ConfigError((NO_INVENTORY_ERROR,))
    image, timeout_s = resolved.get_effective("image").value, resolved.get_effective("election_timeout").value
    assert isinstance(timeout_s, float)
    return Settings(
        state_dir=resolved.state_dir,
        inventory_path=Path(str(inventory.value)),
        image=None if image is None else str(image),
        election_timeout_s=timeout_s,
        log_file=resolved.log_file,
        log_level=resolved.log_level,
        notes=resolved.notes,
    )


def resolve_settings(
    env: Mapping[str, str],
    *,
    flags: Mapping[str, object] = _NO_FLAGS,
    cwd: Path | None = None,
    system: Path = SYSTEM_FILE,
) -> ResolvedSettings:
    """Resolve every setting and its source. Raises ConfigError with the errors of all layers.

    `flags` holds option values by key (None or empty if not given). The search for the project file starts in `cwd`.
    """
    files = locate_config_files(env, cwd or _get_cwd(), system)
    errors: list[str] = []
    options = [(key, flags.get(key.name), SettingOrigin(ConfigLayer.FLAG, key.flag)) for key in SETTING_KEYS]
    variables = [
        (key, env.get(key.variable), SettingOrigin(ConfigLayer.ENVIRONMENT, f"${key.variable}")) for key in SETTING_KEYS
    ]
    layers = [_parse_layer(options, errors), _parse_layer(variables, errors)]
    for file in files:
        try:
            layers.append(read_config_file(file, env))
        except ConfigError as error:
            errors += error.problems
    if errors:
        raise ConfigError(tuple(errors))
    warnings = tuple(line for file in files if (line := check_group_writable(file)) is not None)
    effective = tuple(_merge_layers(key, layers) for key in SETTING_KEYS)
    return ResolvedSettings(effective, get_state_dir(env), _find_state_origin(env), files, warnings)


def _get_cwd() -> Path | None:
    """Return None if the working directory was deleted."""
    try:
        return Path.cwd()
    except OSError:
        return None


def _parse_layer(
    entries: Iterable[tuple[SettingKey, object, SettingOrigin]], errors: list[str]
) -> dict[str, SourcedValue]:
    layer = {}
    for key, value, origin in entries:
        try:
            if value not in (None, ""):
                layer[key.name] = SourcedValue(parse_flag(key, value), origin)
        except ValueError as error:
            errors.append(f"{origin}: {error}")
    return layer


def _merge_layers(key: SettingKey, layers: list[dict[str, SourcedValue]]) -> Setting:
    default = SourcedValue(key.default, SettingOrigin(ConfigLayer.DEFAULT))
    first, *rest = (*(layer[key.name] for layer in layers if key.name in layer), default)
    return Setting(key, first, tuple(lower for lower in rest if lower.value is not None))


def _find_state_origin(env: Mapping[str, str]) -> SettingOrigin:
    if env.get("STRESSOR_STATE"):
        return SettingOrigin(ConfigLayer.ENVIRONMENT, "$STRESSOR_STATE")
    if env.get("XDG_STATE_HOME", "").startswith("/"):
        return SettingOrigin(ConfigLayer.ENVIRONMENT, "$XDG_STATE_HOME")
    return SettingOrigin(ConfigLayer.DEFAULT)
