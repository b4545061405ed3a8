"""The folders that come with the program. In a clone they are links to those at its top; a wheel
has copies."""

from pathlib import Path

FOLDERS = ("containers", "image", "inventories", "phases", "playbooks")


def folder(name: str) -> Path:
    """Where one of FOLDERS is."""
    return Path(__file__).with_name(name).resolve()
