"""The locations of the settings files. Uses only the standard library, for the emergency commands (I6)."""

import os
from collections.abc import Mapping
from pathlib import Path

PROJECT_FILE = "stressor.yaml"
SYSTEM_FILE = Path("/etc/stressor/config.yaml")
CONFIG_VARIABLE = "STRESSOR_CONFIG"
"""Names the project file explicitly. That file's permissions are not checked."""


def find_project_file(cwd: Path) -> Path | None:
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


def locate_user_file(env: Mapping[str, str]) -> Path:
    """Ignore a relative XDG_CONFIG_HOME, as the XDG Base Directory Specification requires."""
    base = env.get("XDG_CONFIG_HOME", "")
    folder = Path(base) if base.startswith("/") else get_home_dir(env) / ".config"
    return folder / "stressor" / "config.yaml"


def get_home_dir(env: Mapping[str, str]) -> Path:
    return Path(env["HOME"]) if env.get("HOME") else Path(os.path.expanduser("~"))


def has_inventory_source(env: Mapping[str, str]) -> bool:
    """Return whether a variable or a settings file exists that could name an inventory. Reads no file."""
    if env.get("STRESSOR_INVENTORY") or env.get(CONFIG_VARIABLE):
        return True
    if os.path.exists(locate_user_file(env)) or os.path.exists(SYSTEM_FILE):
        return True
    try:
        return find_project_file(Path.cwd()) is not None
    except OSError:  # The working directory was deleted.
        return False
