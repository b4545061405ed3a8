"""Build the commands that inspect etcd on a host. Scripts are constant; data is passed as arguments.

They need only POSIX sh, ls, grep, sed, tr, df and stat: no python, ss or etcdctl, and curl only for playbooks.
"""

from collections.abc import Sequence
from functools import cache
from importlib.resources import files

from stressor.framing import joined, script_argv
from stressor.server_config import PRINT_SERVER_SETTINGS


@cache
def shipped(*names: str) -> str:
    """Return the named scripts concatenated, without comments."""
    folder = files("stressor.probes")
    texts = (folder.joinpath(f"{name}.sh").read_text(encoding="utf-8") for name in names)
    lines = (line for text in texts for line in text.splitlines())
    return "\n".join(line for line in lines if not line.lstrip().startswith("#"))


def look_argv() -> tuple[str, ...]:
    """Read processes, threads, sockets, locks and pressure, and in a separate frame the command lines."""
    frames = (script_argv(name, shipped("processes", name)) for name in ("look", "words"))
    return joined(frames)


def site_argv(units: Sequence[str] = ()) -> tuple[str, ...]:
    """Read the distribution, manifest, units and container runtime sockets."""
    return script_argv("site", PRINT_SERVER_SETTINGS + shipped("site"), *units)


def place_argv(data_dir: str, root: str) -> tuple[str, ...]:
    """Read the data directory's free space, and the device and inode of the db."""
    return script_argv("place", shipped("place"), data_dir, root)


def papers_argv(root: str, paths: Sequence[str]) -> tuple[str, ...]:
    """Read the text files at `paths` on the host, or else below `root`."""
    return script_argv("papers", shipped("papers"), root, *paths)


def log_argv(file: str, unit: str) -> tuple[str, ...]:
    """Read the tail of etcd's log from `file`, its container log or the unit's journal."""
    return script_argv("log", shipped("log"), file, unit)


def asks_argv(pages: str, gateway: str, most_s: float, files: Sequence[str]) -> tuple[str, ...]:
    """Query etcd's metrics, health endpoints and gateway with curl. `files` holds (CA, certificate, key) triples."""
    return script_argv("asks", shipped("asks"), pages, gateway, f"{most_s:.0f}", *files)
