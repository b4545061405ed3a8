"""Build the commands that inspect etcd on a host. Scripts are constant; data is passed as arguments.

They need only POSIX sh, ls, grep, sed, tr, df and stat: no python, ss or etcdctl, and curl only for playbooks.
"""

from collections.abc import Sequence

from stressor.base.common.framing import build_script_argv, join_scripts
from stressor.base.common.host_scripts import load_scripts
from stressor.base.common.server_config import PRINT_SERVER_SETTINGS
from stressor.safety.etcd.probes.discovery import DISTRO_UNITS
from stressor.safety.etcd.probes.start_config import COMMAND_LIMITS_S

_PACKAGE = "stressor.safety.etcd.probes"


def build_scan_command() -> tuple[str, ...]:
    """Read processes, threads, sockets, locks and pressure, and in a separate frame the command lines."""
    return join_scripts(list_scan_scripts())


def list_scan_scripts() -> tuple[tuple[str, ...], ...]:
    """Return the parts of `build_scan_command`, to be joined with other scripts."""
    names = ("process_scan", "cmdlines")
    return tuple(build_script_argv(name, load_scripts(_PACKAGE, "processes", name)) for name in names)


def build_installation_command(units: Sequence[str] = ()) -> tuple[str, ...]:
    """Read the distribution, manifest, units and container runtime sockets."""
    return build_script_argv("installation", PRINT_SERVER_SETTINGS + load_scripts(_PACKAGE, "installation"), *units)


def build_data_dir_command(data_dir: str, root: str, wal_dir: str = "") -> tuple[str, ...]:
    """Read the data directory's free space, the device, inode and size of the db, and whether a WAL exists."""
    return build_script_argv("data_dir", load_scripts(_PACKAGE, "data_dir"), data_dir, root, wal_dir)


def build_read_files_command(root: str, paths: Sequence[str]) -> tuple[str, ...]:
    """Read the text files at `paths` on the host, or else below `root`."""
    return build_script_argv("read_files", load_scripts(_PACKAGE, "read_files"), root, *paths)


def build_log_command(file: str, unit: str) -> tuple[str, ...]:
    """Read the tail of etcd's log from `file`, its container log or the unit's journal."""
    return build_script_argv("log", load_scripts(_PACKAGE, "log"), file, unit)


def build_start_config_command(unit: str | None, limit_s: int = COMMAND_LIMITS_S[0]) -> tuple[str, ...]:
    """Search the files from which `unit` starts etcd for flags that reset its membership.

    If the unit is unknown, as for etcd in Docker, those of all distributions are searched.
    """
    units = ("", *_POSSIBLE_UNITS) if unit is None else (unit,)
    return build_script_argv(
        "start_config", load_scripts(_PACKAGE, "start_config") + _SEARCH_UNITS, str(limit_s), *units
    )


_POSSIBLE_UNITS = tuple(dict.fromkeys(DISTRO_UNITS.values()))
_SEARCH_UNITS = '\nsearch_start_config "$@"'
_SEARCH_ALL_UNITS = """
services=$(running "$ETCD" | while read -r pid _; do grep -Eos '[^/]+\\.service$' "/proc/$pid/cgroup"; done | sort -u)
limit_s=$1
shift
search_start_config "$limit_s" "$services" "$@"
"""


def build_reset_flag_command(frame: str) -> tuple[str, ...]:
    """List the etcd processes, and search the start configuration of their units and of all distributions."""
    arguments = (str(COMMAND_LIMITS_S[0]), *_POSSIBLE_UNITS)
    return build_script_argv(
        frame, load_scripts(_PACKAGE, "processes", "etcd_discovery", "start_config") + _SEARCH_ALL_UNITS, *arguments
    )


def build_curl_command(
    metrics_url: str, gateway: str, read_timeout_s: float, namespace_request: str, files: Sequence[str]
) -> tuple[str, ...]:
    """Query etcd's metrics, health endpoints and gateway with curl. `files` holds (CA, certificate, key) triples."""
    return build_script_argv(
        "curl", load_scripts(_PACKAGE, "curl"), metrics_url, gateway, f"{read_timeout_s:.0f}", namespace_request, *files
    )


def build_discovery_command(frame: str) -> tuple[str, ...]:
    """List the etcd processes with their data directories and metrics URLs, in the frame named `frame`."""
    return build_script_argv(frame, load_scripts(_PACKAGE, "processes", "etcd_discovery"))
