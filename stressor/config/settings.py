from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType

from stressor.config.layers import (
    SETTING_KEYS,
    SYSTEM_FILE,
    ConfigFile,
    ConfigLayer,
    SettingKey,
    SettingOrigin,
    SettingValue,
    SourcedValue,
    check_group_writable,
    locate_config_files,
    parse_flag,
    read_config_file,
)
from stressor.errors import ConfigError
from stressor.lifeline import get_state_dir
from stressor.log import LogLevel

NO_INVENTORY_ERROR = (
    "no inventory: pass --inventory FILE, set $STRESSOR_INVENTORY, or add `inventory: FILE` to stressor.yaml"
)
_NO_FLAGS: Mapping[str, object] = MappingProxyType({})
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
        return _to_path(self.get_effective("log_file").value)

    @property
    def log_level(self) -> LogLevel:
        """The lowest level that stderr shows."""
        return LogLevel(str(self.get_effective("log_level").value))

    @property
    def notes(self) -> tuple[str, ...]:
        """Warnings, and the values that come from files, which may be far above the working directory."""
        return (
            *self.warnings,
            *(
                f"{setting.key.name} {setting.key.format_value(setting.effective.value)} (from {setting.effective.origin})"
                for setting in self.settings
                if setting.key.name in _ANNOUNCED_KEYS and setting.effective.origin.line
            ),
        )


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings of a command that needs an inventory.

    `inventory_origin` is the source of the path, for messages. `image` is None to use the inventory's. `notes` are
    lines to print before starting.
    """

    state_dir: Path
    inventory_path: Path
    inventory_origin: str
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
        inventory_origin=str(inventory.origin),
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
    layers = [_read_flag_layer(flags, errors), _read_environment_layer(env, errors)]
    layers += _read_file_layers(files, env, errors)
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


def _read_file_layers(
    files: tuple[ConfigFile, ...], env: Mapping[str, str], errors: list[str]
) -> list[dict[str, SourcedValue]]:
    layers: list[dict[str, SourcedValue]] = []
    for file in files:
        try:
            layers.append(read_config_file(file, env))
        except ConfigError as error:
            errors += error.problems
    return layers


def _read_flag_layer(flags: Mapping[str, object], errors: list[str]) -> dict[str, SourcedValue]:
    origins = {key: SettingOrigin(ConfigLayer.FLAG, key.flag) for key in SETTING_KEYS}
    return _parse_layer(origins, {key: flags.get(key.name) for key in SETTING_KEYS}, errors)


def _read_environment_layer(env: Mapping[str, str], errors: list[str]) -> dict[str, SourcedValue]:
    origins = {key: SettingOrigin(ConfigLayer.ENVIRONMENT, f"${key.variable}") for key in SETTING_KEYS}
    return _parse_layer(origins, {key: env.get(key.variable) for key in SETTING_KEYS}, errors)


def _parse_layer(
    origins: Mapping[SettingKey, SettingOrigin], values: Mapping[SettingKey, object], errors: list[str]
) -> dict[str, SourcedValue]:
    layer: dict[str, SourcedValue] = {}
    for key, value in values.items():
        if value in (None, ""):
            continue
        try:
            parsed: SettingValue = parse_flag(key, value)
        except ValueError as error:
            errors.append(f"{origins[key]}: {error}")
            continue
        layer[key.name] = SourcedValue(parsed, origins[key])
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


def _to_path(value: SettingValue | None) -> Path | None:
    return None if value is None else Path(str(value))
