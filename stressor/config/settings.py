from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType

from stressor.config.layers import (
    KEYS,
    SYSTEM_FILE,
    ConfigFile,
    Given,
    Key,
    Layer,
    Origin,
    Value,
    config_files,
    group_warning,
    read_file,
    read_flag,
)
from stressor.errors import ConfigError
from stressor.lifeline import get_state_dir
from stressor.log import LogLevel

NO_INVENTORY = "no inventory: pass --inventory FILE, set $STRESSOR_INVENTORY, or add `inventory: FILE` to stressor.yaml"
_NO_FLAGS: Mapping[str, object] = MappingProxyType({})
_LOUD = ("election_timeout", "image", "inventory")
"""Keys that decide what a run does to which cluster. A value that comes from a file is announced."""


@dataclass(frozen=True, slots=True)
class Setting:
    """A key's effective value and the values that it overrides, highest precedence first."""

    key: Key
    given: Given
    overridden: tuple[Given, ...] = ()


@dataclass(frozen=True, slots=True)
class Resolved:
    """All settings with their sources, the state directory, the config files, and permission warnings."""

    settings: tuple[Setting, ...]
    state_dir: Path
    state_origin: Origin
    files: tuple[ConfigFile, ...]
    warnings: tuple[str, ...] = ()

    def given(self, name: str) -> Given:
        return next(one.given for one in self.settings if one.key.name == name)

    @property
    def log_file(self) -> Path | None:
        return _path(self.given("log_file").value)

    @property
    def log_level(self) -> LogLevel:
        """The lowest level that stderr shows."""
        return LogLevel(str(self.given("log_level").value))

    @property
    def notes(self) -> tuple[str, ...]:
        """Warnings, and the values that come from files, which may be far above the working directory."""
        return (
            *self.warnings,
            *(
                f"{one.key.name} {one.key.shown(one.given.value)} (from {one.given.origin})"
                for one in self.settings
                if one.key.name in _LOUD and one.given.origin.line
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


def settings(
    env: Mapping[str, str],
    *,
    inventory_flag: str | None = None,
    flags: Mapping[str, object] = _NO_FLAGS,
    cwd: Path | None = None,
    system: Path = SYSTEM_FILE,
) -> Settings:
    """Resolve the settings and require an inventory, so that the cluster is never guessed. Raises ConfigError."""
    given = flags if inventory_flag is None else {**flags, "inventory": inventory_flag}
    found = resolve(env, flags=given, cwd=cwd, system=system)
    inventory = found.given("inventory")
    if inventory.value is None:
        raise ConfigError((NO_INVENTORY,))
    image, timeout_s = found.given("image").value, found.given("election_timeout").value
    assert isinstance(timeout_s, float)
    return Settings(
        state_dir=found.state_dir,
        inventory_path=Path(str(inventory.value)),
        inventory_origin=str(inventory.origin),
        image=None if image is None else str(image),
        election_timeout_s=timeout_s,
        log_file=found.log_file,
        log_level=found.log_level,
        notes=found.notes,
    )


def resolve(
    env: Mapping[str, str],
    *,
    flags: Mapping[str, object] = _NO_FLAGS,
    cwd: Path | None = None,
    system: Path = SYSTEM_FILE,
) -> Resolved:
    """Resolve every setting and its source. Raises ConfigError with the errors of all layers.

    `flags` holds option values by key (None or empty if not given). The search for the project file starts in `cwd`.
    """
    files = config_files(env, cwd or _cwd(), system)
    mistakes: list[str] = []
    layers = [_flags(flags, mistakes), _environment(env, mistakes)]
    layers += _read_all(files, env, mistakes)
    if mistakes:
        raise ConfigError(tuple(mistakes))
    warnings = tuple(line for file in files if (line := group_warning(file)) is not None)
    chosen = tuple(_setting(key, layers) for key in KEYS)
    return Resolved(chosen, get_state_dir(env), _state_origin(env), files, warnings)


def _cwd() -> Path | None:
    """Return None if the working directory was deleted."""
    try:
        return Path.cwd()
    except OSError:
        return None


def _read_all(files: tuple[ConfigFile, ...], env: Mapping[str, str], mistakes: list[str]) -> list[dict[str, Given]]:
    layers: list[dict[str, Given]] = []
    for file in files:
        try:
            layers.append(read_file(file, env))
        except ConfigError as error:
            mistakes += error.problems
    return layers


def _flags(flags: Mapping[str, object], mistakes: list[str]) -> dict[str, Given]:
    named = {key: Origin(Layer.FLAG, key.flag) for key in KEYS}
    return _from(named, {key: flags.get(key.name) for key in KEYS}, mistakes)


def _environment(env: Mapping[str, str], mistakes: list[str]) -> dict[str, Given]:
    named = {key: Origin(Layer.ENVIRONMENT, f"${key.variable}") for key in KEYS}
    return _from(named, {key: env.get(key.variable) for key in KEYS}, mistakes)


def _from(origins: Mapping[Key, Origin], values: Mapping[Key, object], mistakes: list[str]) -> dict[str, Given]:
    given: dict[str, Given] = {}
    for key, value in values.items():
        if value in (None, ""):
            continue
        try:
            read: Value = read_flag(key, value)
        except ValueError as error:
            mistakes.append(f"{origins[key]}: {error}")
            continue
        given[key.name] = Given(read, origins[key])
    return given


def _setting(key: Key, layers: list[dict[str, Given]]) -> Setting:
    default = Given(key.default, Origin(Layer.DEFAULT))
    first, *rest = (*(layer[key.name] for layer in layers if key.name in layer), default)
    return Setting(key, first, tuple(one for one in rest if one.value is not None))


def _state_origin(env: Mapping[str, str]) -> Origin:
    if env.get("STRESSOR_STATE"):
        return Origin(Layer.ENVIRONMENT, "$STRESSOR_STATE")
    if env.get("XDG_STATE_HOME", "").startswith("/"):
        return Origin(Layer.ENVIRONMENT, "$XDG_STATE_HOME")
    return Origin(Layer.DEFAULT)


def _path(value: Value | None) -> Path | None:
    return None if value is None else Path(str(value))
