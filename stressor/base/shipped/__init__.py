"""Data directories shipped with stressor: symlinks to the top-level ones in a clone, copies in a wheel."""

from pathlib import Path

DATA_DIRS = ("containers", "inventories", "phases", "playbooks")
"""The directories that `stressor examples` copies."""


def get_data_dir(name: str) -> Path:
    """Return the path of one of DATA_DIRS, or of `docs`."""
    return Path(__file__).with_name(name).resolve()


def list_manual_pages() -> dict[str, Path]:
    """Return the pages of the manual by topic, sorted. A topic is the file name without its suffix."""
    return dict(sorted((path.stem, path) for path in get_data_dir("docs").rglob("*.md")))
