"""Data directories shipped with stressor: symlinks to the top-level ones in a clone, copies in a wheel."""

from pathlib import Path

DATA_DIRS = ("containers", "image", "inventories", "phases", "playbooks")


def get_data_dir(name: str) -> Path:
    """Return the path of one of DATA_DIRS."""
    return Path(__file__).with_name(name).resolve()
