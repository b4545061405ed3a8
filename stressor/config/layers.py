"""Resolve settings from options, STRESSOR_* variables, the project, user and system files, and defaults.

The project file selects the cluster that gets load. A file that other users can write is therefore rejected, not
skipped: skipping it would silently select another inventory.

Emergency commands never import this module, which is why the state directory cannot be set in a file.
"""

import os
import re
import stat
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path

from stressor import userfile
from stressor.config.units import parse_duration
from stressor.config.values import plain, text
from stressor.config.yamlfile import Document, Mistake, did_you_mean, parse_yaml, refuse
from stressor.errors import ConfigError
from stressor.formatting import format_number
from stressor.log import LogLevel
from stressor.system import path_exists

PROJECT_FILE = "stressor.yaml"
SYSTEM_FILE = Path("/etc/stressor/config.yaml")
CONFIG_VARIABLE = "STRESSOR_CONFIG"
"""Names the project file explicitly. That file's permissions are not checked."""
ELECTION_TIMEOUT_S = 1.0
"""etcd's default, as kubeadm leaves it."""
_PASSWORD = re.compile(r"://[^:/]*:[^@]*@|://.*[?&](ssl)?password=", re.DOTALL)
"""Matches a password in a SQLAlchemy URL (any characters) or in a libpq parameter."""
STATE_ELSEWHERE = (
    "`state` cannot be set in a file, because `stressor abort` reads no config files: export STRESSOR_STATE=FOLDER"
)

Value = str | float
"""Seconds for a duration, otherwise text."""


class Layer(StrEnum):
    """Sources of settings, highest precedence first."""

    FLAG = "flag"
    ENVIRONMENT = "environment"
    PROJECT = "project"
    USER = "user"
    SYSTEM = "system"
    DEFAULT = "default"


@dataclass(frozen=True, slots=True)
class Origin:
    """The source of a value: an option, `$VARIABLE`, or a file and line (0 if none)."""

    layer: Layer
    name: str = ""
    line: int = 0

    def __str__(self) -> str:
        if self.layer is Layer.DEFAULT:
            return "default"
        return f"{self.name}:{self.line}" if self.line else self.name


@dataclass(frozen=True, slots=True)
class Given:
    """A value and its source. None means unset, with no default."""

    value: Value | None
    origin: Origin


@dataclass(frozen=True, slots=True)
class Key:
    """Definition of a setting. `parse` raises ValueError. `unset_meaning` describes the behaviour when unset."""

    name: str
    flag: str
    read: Callable[[object], Value]
    default: Value | None = None
    meaning: str = ""
    is_path: bool = False

    @property
    def variable(self) -> str:
        """The environment variable of the key."""
        return f"STRESSOR_{self.name.upper()}"

    def shown(self, value: Value | None) -> str:
        """Format the value as in a config file."""
        if value is None:
            return f"({self.meaning})"
        return f"{format_number(value, 15)}s" if isinstance(value, float) else value


def _timeout_s(value: object) -> float:
    return _positive_s(parse_duration(plain(value)))


def _positive_s(seconds: float) -> float:
    if not 0 < seconds < float("inf"):
        raise ValueError(f"timeout is {seconds:g} s: it must be above 0")
    return seconds


def _level(value: object) -> str:
    word = text(value)
    if word not in tuple(LogLevel):
        raise ValueError(f"`{word}` is not a log level: use one of {', '.join(LogLevel)}")
    return word


def _store(value: object) -> str:
    """Reject passwords, because the URL appears in process lists, logs and `config view`."""
    where = text(value)
    if _PASSWORD.search(where):
        raise ValueError("the URL contains a password: move it to ~/.pgpass, or set PGPASSWORD")
    return where


KEYS = (
    Key("election_timeout", "--election-timeout", _timeout_s, ELECTION_TIMEOUT_S),
    Key("history", "--store", _store, meaning="history.db in the state directory", is_path=True),
    Key("image", "--image", text, meaning="stressor_load_image of the inventory"),
    Key("inventory", "--inventory", text, meaning="not set", is_path=True),
    Key("log_file", "--log-file", text, meaning="none", is_path=True),
    Key("log_level", "-v, -q", _level, LogLevel.WARNING.value),
)
"""Every key that a config file may set."""
KEY_NAMES = tuple(key.name for key in KEYS)


def read_flag(key: Key, value: object) -> Value:
    """Parse an option's value. A bare number means seconds here; files and variables need a unit."""
    return _positive_s(value) if isinstance(value, float) else key.read(value)


@dataclass(frozen=True, slots=True)
class ConfigFile:
    """A candidate config file. `path` is None if no project file was found. `trusted` skips the permission check,
    because the operator named the file."""

    layer: Layer
    path: Path | None
    exists: bool
    trusted: bool = False


def config_files(env: Mapping[str, str], cwd: Path | None, system: Path = SYSTEM_FILE) -> tuple[ConfigFile, ...]:
    """Return the project, user and system files. Raises ConfigError if a path is inaccessible."""
    user = _user_file(env)
    return (
        _project(env.get(CONFIG_VARIABLE), cwd),
        ConfigFile(Layer.USER, user, _exists(user)),
        ConfigFile(Layer.SYSTEM, system, _exists(system)),
    )


def find_project(cwd: Path) -> Path | None:
    """Find the nearest `stressor.yaml` in `cwd` or above, stopping at a directory that holds `.git`.

    Inaccessible directories are skipped.
    """
    for folder in (cwd, *cwd.parents):
        try:
            if (folder / PROJECT_FILE).is_file():
                return folder / PROJECT_FILE
            if (folder / ".git").exists():
                return None
        except OSError:
            continue
    return None


def _project(named: str | None, cwd: Path | None) -> ConfigFile:
    if named:
        path = Path(named) if cwd is None else cwd / named
        return ConfigFile(Layer.PROJECT, path, exists=True, trusted=True)
    found = None if cwd is None else find_project(cwd)
    return ConfigFile(Layer.PROJECT, found, found is not None)


def _user_file(env: Mapping[str, str]) -> Path:
    """Ignore a relative XDG_CONFIG_HOME, as the XDG Base Directory Specification requires."""
    base = env.get("XDG_CONFIG_HOME", "")
    folder = Path(base) if base.startswith("/") else home(env) / ".config"
    return folder / "stressor" / "config.yaml"


def home(env: Mapping[str, str]) -> Path:
    return Path(env["HOME"]) if env.get("HOME") else Path("~").expanduser()


def _exists(path: Path) -> bool:
    try:
        return path_exists(path)
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error


def permission_flaw(owner_uid: int, mode: int, folder_mode: int, own_uid: int) -> str | None:
    """Return why a config file is untrusted, as text to follow its path, or None."""
    if owner_uid not in (0, own_uid):
        return (
            f"is owned by uid {owner_uid}, who could choose the cluster that gets load: "
            f"chown it to yourself, or trust it with export {CONFIG_VARIABLE}=FILE"
        )
    if mode & stat.S_IWOTH:
        return "is world-writable: chmod o-w it"
    if folder_mode & stat.S_IWOTH and not folder_mode & stat.S_ISVTX:
        return "is in a world-writable directory: chmod o-w the directory"
    return None


def group_warning(file: ConfigFile) -> str | None:
    """Return a warning for a group-writable file. Not an error, because per-user groups are common."""
    if file.path is None or file.trusted or not file.exists:
        return None
    if file.path.stat().st_mode & stat.S_IWGRP:
        return f"{file.path}: is group-writable: chmod g-w it"
    return None


def read_file(file: ConfigFile, env: Mapping[str, str]) -> dict[str, Given]:
    """Return the values that a file sets, by key. Raises ConfigError that lists every error."""
    path = file.path
    if path is None or not file.exists:
        return {}
    if not file.trusted:
        _refuse_writable(path)
    text = userfile.load_text(path)
    if _blank(text):
        return {}
    document = parse_yaml(str(path), text)
    given: dict[str, Given] = {}
    mistakes = list(_take(document, file, env, given))
    refuse(str(path), (*document.mistakes, *mistakes))
    return given


def _refuse_writable(path: Path) -> None:
    try:
        own, folder = path.stat(), path.parent.stat()
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error
    flaw = permission_flaw(own.st_uid, own.st_mode, folder.st_mode, os.geteuid())
    if flaw is not None:
        raise ConfigError((f"{path}: {flaw}",))


def _blank(text: str) -> bool:
    return all(not line.strip() or line.lstrip().startswith("#") for line in text.splitlines())


def _take(document: Document, file: ConfigFile, env: Mapping[str, str], given: dict[str, Given]) -> Iterator[Mistake]:
    """Add valid entries to `values`, and yield an error for each invalid one."""
    if not isinstance(document.data, dict):
        yield Mistake(document.line(()), "the file must be a mapping of names to values")
        return
    known = {key.name: key for key in KEYS}
    for name, value in document.data.items():
        line = document.line((name,))
        if name not in known:
            yield Mistake(line, _unknown(str(name)))
            continue
        try:
            found = known[name].read(value)
        except ValueError as error:
            yield Mistake(line, f"`{name}`: {error}")
            continue
        if known[name].is_path:
            found = _beside(document.path, str(found), env)
        given[name] = Given(found, Origin(file.layer, document.path, line))


def _unknown(name: str) -> str:
    if name == "state":
        return STATE_ELSEWHERE
    return f"unknown key `{name}`{did_you_mean(name, KEY_NAMES)}"


def _beside(document: str, written: str, env: Mapping[str, str]) -> str:
    """Resolve a path relative to the config file and expand `~/`. URLs are unchanged."""
    if "://" in written:
        return written
    if written.startswith("~/"):
        return str(home(env) / written[2:])
    return str(Path(document).parent / written)
