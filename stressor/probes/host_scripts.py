"""What is run on a host to learn of its etcd: argv of constant scripts, data as words.

POSIX sh with what every Linux host has (ls, grep, sed, tr, df, stat); no python, curl, ss, etcdctl.
The parsers beside this module read the answers.
"""

from collections.abc import Sequence
from functools import cache
from importlib.resources import files

from stressor.framing import joined, script_argv
from stressor.server_config import PRINT_SERVER_SETTINGS


@cache
def shipped(*names: str) -> str:
    """The scripts as one, without comments."""
    folder = files("stressor.probes")
    texts = (folder.joinpath(f"{name}.sh").read_text(encoding="utf-8") for name in names)
    lines = (line for text in texts for line in text.splitlines())
    return "\n".join(line for line in lines if not line.lstrip().startswith("#"))


def look_argv() -> tuple[str, ...]:
    """Processes, threads, sockets, locks and pressure; in a frame of its own the command lines."""
    frames = (script_argv(name, shipped("processes", name)) for name in ("look", "words"))
    return joined(frames)


def site_argv(units: Sequence[str] = ()) -> tuple[str, ...]:
    """Distribution, manifest, units, and the sockets of container runtimes."""
    return script_argv("site", PRINT_SERVER_SETTINGS + shipped("site"), *units)


def place_argv(data_dir: str, root: str) -> tuple[str, ...]:
    """The data folder's file system, and device and inode of the db."""
    return script_argv("place", shipped("place"), data_dir, root)


def papers_argv(root: str, paths: Sequence[str]) -> tuple[str, ...]:
    """The text files at `paths`, as the host sees them, else as below `root`."""
    return script_argv("papers", shipped("papers"), root, *paths)


def log_argv(file: str, unit: str) -> tuple[str, ...]:
    """The end of etcd's log: of `file`, of its container, else of the unit's journal."""
    return script_argv("log", shipped("log"), file, unit)


def asks_argv(pages: str, gateway: str, most_s: float, files: Sequence[str]) -> tuple[str, ...]:
    """Etcd's counters, pages and gateway, by curl on the host; a read may take `most_s`. `files`:
    CA, certificate and key, as often as there is a choice."""
    return script_argv("asks", shipped("asks"), pages, gateway, f"{most_s:.0f}", *files)
