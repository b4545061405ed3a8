"""Data directories shipped with stressor: symlinks to the top-level ones in a clone, copies in a wheel."""

from pathlib import Path

FOLDERS = ("containers", "image", "inventories", "phases", "playbooks")


def folder(name: str) -> Path:
    """Return the path of one of DATA_DIRS."""
    return Path(__file__).with_name(name).resolve()
