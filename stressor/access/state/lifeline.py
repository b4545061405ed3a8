"""The lifeline file: one JSON file per cluster with everything that the emergency commands need.

`abort`, `diagnose` and `recover` read it with only the standard library, without DNS or prompts (I6). It holds IP
addresses and key paths, never keys. Preflight writes it, and each run adds itself before starting load.
"""

import fcntl
import json
import os
import re
import stat
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from stressor.base import wire
from stressor.base.common.addresses import is_ip_address
from stressor.base.common.fs import path_exists, write_atomically
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Role, Route, Transport

SCHEMA = 2
"""Adds the route fields from ssh_config. A release that ignored them would connect to hosts in the wrong way."""
FIRST_SCHEMA = 1
"""Read, but never written."""
MAX_RUNS = 20
MAX_DRILLS = 1000
LOCK_WAIT_S = 2.0
CLOCK_SLACK_S = 3600.0
"""A run may be active for this long after its deadline. The most common clock error is a one-hour time zone offset."""
_ROUTE_LIST_KEYS = ("extra_key_paths", "extra_known_hosts_paths", "certificate_paths", "proxy_command")
_CLUSTER_NAME = re.compile(r"[a-z0-9]([-a-z0-9.]{0,61}[a-z0-9])?")


@wire.names(optional=["resume_command"])
@dataclass(frozen=True, slots=True)
class RunEntry:
    """A run that may have load on the cluster.

    `hosts` have a guard; an abort contacts them in this order, so those with load come first. `deadline_unix_s` is the
    latest end of the load. `closed_unix_s` is None until the load is proven stopped. `kubeconfig_path` is a list in
    KUBECONFIG format. `beat_timeout_s` is the guards' heartbeat timeout. `control_path` is the run's control socket.
    `resume_command` continues a soak that has not completed. It is stored because an abort reads no journal (I6).
    """

    run: str
    started_unix_s: float
    deadline_unix_s: float
    journal_path: str
    namespace: str
    kubeconfig_path: str | None
    hosts: tuple[str, ...]
    closed_unix_s: float | None = None
    context: str | None = None
    beat_timeout_s: float = 5.0
    control_path: str | None = None
    resume_command: str = ""


@wire.names(renamed={"mechanism": "way"})
@dataclass(frozen=True, slots=True)
class VerifiedMechanism:
    """A route or backstop that passed a drill, with the time and the access digest."""

    mechanism: str
    at_unix_s: float
    access: str


@wire.names(renamed={"mechanisms": "ways", "verified": "rehearsed"})
@dataclass(frozen=True, slots=True)
class DrillEntry:
    """A host's last drill in which all of `mechanisms` passed.

    `access` is the host's access digest at the time; other settings are untested. `verified` has a separate date for
    each route and backstop.
    """

    host: str
    at_unix_s: float
    mechanisms: tuple[str, ...]
    access: str
    verified: tuple[VerifiedMechanism, ...] = ()


@wire.names(optional=["cluster_uid"])
@dataclass(frozen=True, slots=True)
class Lifeline:
    """One cluster. `runs` holds the latest MAX_RUNS, oldest first. `drills` has one entry per host.

    `cluster_uid` is the UID of the cluster that the hosts belong to. It is None in an older file, and until an
    inventory has pinned it or the API has reported it.
    """

    cluster: str
    written_unix_s: float
    hosts: tuple[Host, ...]
    runs: tuple[RunEntry, ...] = ()
    drills: tuple[DrillEntry, ...] = ()
    cluster_uid: str | None = None

    @property
    def open_runs(self) -> tuple[RunEntry, ...]:
        """The runs that are not proven stopped."""
        return tuple(run for run in self.runs if run.closed_unix_s is None)


def compute_access_digest(host: Host) -> str:
    """Return a short digest of a host's routes, keys, sudo setting and transport."""
    import hashlib  # Not at the top: it would load OpenSSL before the first line of an abort.

    routes = [wire.to_dict(mask_agent_socket(route)) for route in host.routes]
    settings = (routes, host.become, str(host.transport))
    return hashlib.sha256(json.dumps(settings).encode()).hexdigest()[:16]


def mask_agent_socket(route: Route) -> Route:
    """Return the route without the path of its SSH agent, which changes with every login session."""
    masked = None if route.agent_socket is None else "agent"
    return replace(route, agent_socket=masked, jumps=tuple(map(mask_agent_socket, route.jumps)))


def compute_route_digest(host: Host, number: int) -> str:
    """Return the access digest of the route with index `number`."""
    return compute_access_digest(replace(host, routes=(host.routes[number],)))


def get_state_dir(env: Mapping[str, str]) -> Path:
    """Return `$STRESSOR_STATE`, else `$XDG_STATE_HOME/stressor`, else `~/.local/state/stressor`.

    A relative XDG path is ignored, as the XDG specification requires.
    """
    if env.get("STRESSOR_STATE"):
        return Path(env["STRESSOR_STATE"]).absolute()
    base = env.get("XDG_STATE_HOME", "")
    if base.startswith("/"):
        return Path(base) / "stressor"
    home = Path(env["HOME"]) if env.get("HOME") else Path("~").expanduser()
    return home / ".local" / "state" / "stressor"


def get_runs_dir(state: Path) -> Path:
    return state / "runs"


def get_journal_path(state: Path, run: str) -> Path:
    return get_runs_dir(state) / run / "journal.jsonl"


def get_lifeline_path(state: Path, cluster: str) -> Path:
    """Return the lifeline path of `cluster`. Raises ConfigError if the name is invalid."""
    if not _CLUSTER_NAME.fullmatch(cluster):
        raise ConfigError((f"`{cluster}` is not a valid cluster name: use a-z, 0-9, `-` and `.`",))
    return state / "lifeline" / f"{cluster}.json"


def list_known_clusters(state: Path) -> tuple[str, ...]:
    """Return the sorted names of the clusters that have a lifeline file."""
    return tuple(sorted(path.stem for path in (state / "lifeline").glob("*.json")))


def read_lifeline(path: Path) -> Lifeline:
    """Read a lifeline file. Raises ConfigError if it is missing or damaged."""
    return _read_document(path)[1]


def _read_document(path: Path) -> tuple[dict[str, Any], Lifeline]:
    """Return the file's JSON, and the lifeline that it holds."""
    try:
        data = json.loads(path.read_bytes())
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error
    except (ValueError, RecursionError) as error:
        raise _build_damage_error(path, "not JSON") from error
    try:
        return data, _parse_lifeline(data)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise _build_damage_error(path, f"{type(error).__name__} {error}") from error


def check_file_permissions(path: Path) -> str | None:
    """Return a warning if other users can change the file, and so redirect an abort. Never raises.

    The text continues a sentence that starts with the file name. A missing file gives None.
    """
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    except OSError as error:
        return f"cannot be checked: {error.strerror}"
    return find_permission_problem(status.st_uid, status.st_mode, os.geteuid())


def find_permission_problem(owner_uid: int, mode: int, current_uid: int) -> str | None:
    """Check the owner and mode. The text must fit on one line of abort output."""
    if owner_uid not in (0, current_uid):
        return f"is owned by another user (uid {owner_uid})"
    if stat.S_IMODE(mode) & 0o077:
        return "is open to others: chmod 600 it"
    return None


def write_lifeline(state: Path, lifeline: Lifeline) -> Path:
    """Write the file atomically with mode 0600. Raises ConfigError for a non-IP address or a failed write."""
    path = get_lifeline_path(state, lifeline.cluster)
    try:
        for host in lifeline.hosts:
            _check_addresses(host.name, host.routes)
    except ValueError as error:
        raise ConfigError((f"{path}: {error}",)) from error
    # Keep the drills of removed hosts: each is tied to its routes, and the host may return.
    trimmed = replace(lifeline, runs=lifeline.runs[-MAX_RUNS:], drills=lifeline.drills[-MAX_DRILLS:])
    _write_document(path, {"schema": SCHEMA, **wire.to_dict(trimmed)})
    return path


def _write_document(path: Path, document: Mapping[str, object]) -> None:
    text = json.dumps(document, indent=1, default=encode_set)
    try:
        replace_file(path, text.encode("ascii") + b"\n")
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error


def read_or_create_lifeline(state: Path, cluster: str) -> Lifeline:
    """Read the cluster's file, or return an empty lifeline if there is none.

    Raises ConfigError if the file is damaged, because replacing it would silently lose its runs.
    """
    path = get_lifeline_path(state, cluster)
    return read_lifeline(path) if path_exists(path) else Lifeline(cluster, 0.0, ())


def record_run(state: Path, cluster: str, entry: RunEntry) -> Path:
    """Add or replace a run. Raises ConfigError."""
    with lock_lifeline(state, cluster) as path:
        stored = read_lifeline(path)
        others = (run for run in stored.runs if run.run != entry.run)
        return write_lifeline(state, replace(stored, runs=(*others, entry)))


def close_run(state: Path, cluster: str, run: str, now_unix_s: float, *, has_completed: bool = False) -> Path:
    """Mark the run as proven stopped. An unknown run is ignored. A run that `has_completed` has nothing to resume."""
    # An abort calls this. It keeps the file's schema, so that the release that wrote it can still abort with it.
    with lock_lifeline(state, cluster) as path:
        document, _ = _read_document(path)
        for entry in document.get("runs", ()):
            if entry["run"] == run:
                entry["closed_unix_s"] = now_unix_s
                if has_completed:
                    entry.pop("resume_command", None)
        _write_document(path, document)
        return path


def record_drills(
    state: Path,
    cluster: str,
    entries: tuple[DrillEntry, ...],
    failed: Mapping[str, frozenset[str]] = frozendict(),
) -> Path:
    """Merge new drill results into the file. Raises ConfigError.

    An entry without `mechanisms` leaves the last complete drill in place. Earlier results keep their dates, unless they
    were repeated or are listed in `failed`.
    """
    new = {entry.host: entry for entry in entries}
    with lock_lifeline(state, cluster) as path:
        stored = read_lifeline(path)
        old = {drill.host: drill for drill in stored.drills}
        unchanged = tuple(drill for drill in stored.drills if drill.host not in new)
        fresh = (_merge_drill(old.get(n), e, failed.get(n, frozenset())) for n, e in new.items())
        return write_lifeline(state, replace(stored, drills=(*unchanged, *fresh)))


def _merge_drill(old: DrillEntry | None, new: DrillEntry, failed: frozenset[str]) -> DrillEntry:
    if old is None:
        return new
    superseded = failed | {item.mechanism for item in new.verified}
    verified = (*(item for item in old.verified if item.mechanism not in superseded), *new.verified)
    return replace(new if new.mechanisms else old, verified=verified)


@contextmanager
def lock_lifeline(state: Path, cluster: str) -> Iterator[Path]:
    """Hold the writer lock and yield the file's path. Raises ConfigError.

    Readers never lock, so that abort never waits. The only writer that may be called inside is `write_lifeline`.
    """
    path = get_lifeline_path(state, cluster)
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        fd = os.open(path.with_suffix(".lock"), os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error
    try:
        _acquire_lock(fd, path)
        yield path
    finally:
        os.close(fd)


def _acquire_lock(fd: int, path: Path) -> None:
    deadline_s = time.monotonic() + LOCK_WAIT_S
    while True:
        try:
            return fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            if time.monotonic() > deadline_s:
                raise ConfigError((f"{path}: another process holds its lock",)) from error
            time.sleep(0.02)


def replace_file(path: Path, data: bytes) -> None:
    """Replace `path` atomically with mode 0600, without following symlinks. Raises OSError."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_atomically(path, data)
    folder = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)


def encode_set(value: object) -> object:
    if isinstance(value, frozenset):
        return sorted(value)
    raise TypeError(f"a {type(value).__name__} cannot be stored in a lifeline file")


def _check_addresses(name: str, routes: tuple[Route, ...]) -> None:
    """Raise ValueError for a name that this machine would have to resolve. Only a route's first hop is dialled here."""
    for route in routes:
        if route.jumps:
            _check_addresses(name, route.jumps[:1])
        elif not (route.proxy_command or is_ip_address(route.address)):
            raise ValueError(f"host {name}: `{route.address}` is not an IP address; abort must work without DNS")


def _build_damage_error(path: Path, problem: str) -> ConfigError:
    remedy = "move it aside and run `stressor run`; until then, use `stressor abort --host IP`"
    return ConfigError((f"{path}: damaged ({problem}): {remedy}",))


def _parse_lifeline(data: dict[str, object]) -> Lifeline:
    if data["schema"] not in (FIRST_SCHEMA, SCHEMA):
        raise ValueError(f"schema {data['schema']}, expected {FIRST_SCHEMA} or {SCHEMA}")
    values = _select_known_fields(Lifeline, data, "cluster", "cluster_uid")
    hosts, runs = _require_list(values.pop("hosts")), _require_list(values.pop("runs", []))
    drills = tuple(map(_parse_drill, _require_list(values.pop("drills", []))))
    nested = {"hosts": tuple(map(parse_host, hosts)), "runs": tuple(map(_parse_run, runs)), "drills": drills}
    return wire.from_dict(Lifeline, {**values, **nested})


def parse_host(data: dict[str, object]) -> Host:
    values = _select_known_fields(Host, data, "name")
    # Up to release 0.4, the etcd role was stored under its own key.
    etcd_role = {Role.ETCD} if data.get("etcd_role") is True else set()
    text_lists = ("fence", "fence_check", "ceph_pools", "ceph_secondary_pools", "discovered_fields")
    host = wire.from_dict(
        Host,
        {
            **values,
            "routes": tuple(_parse_route(route) for route in _require_list(values["routes"])),
            "roles": frozenset(Role(role) for role in _require_list(values["roles"])) | etcd_role,
            "transport": Transport(values["transport"]),
            **{key: tuple(map(str, _require_list(values.get(key, [])))) for key in text_lists},
        },
    )
    _check_addresses(host.name, host.routes)
    return host


def _parse_route(data: dict[str, object]) -> Route:
    scalars = (field.key for field in wire.get_fields(Route) if field.key not in ("jumps", *_ROUTE_LIST_KEYS))
    values = _select_known_fields(Route, data, *scalars)
    lists = {key: tuple(map(str, _require_list(values.get(key, [])))) for key in _ROUTE_LIST_KEYS}
    jumps = tuple(map(_parse_route, _require_list(values.get("jumps", []))))
    return wire.from_dict(Route, {**values, **lists, "jumps": jumps})


def _parse_run(data: dict[str, object]) -> RunEntry:
    times = ("started_unix_s", "deadline_unix_s") if data.get("closed_unix_s") is None else ()
    values = _select_known_fields(RunEntry, data, "run", *times)
    # Invalid optional fields must not prevent an abort.
    for name, kind in (("control_path", str), ("beat_timeout_s", int | float), ("resume_command", str)):
        if not isinstance(values.get(name), kind):
            values.pop(name, None)
    return wire.from_dict(RunEntry, {**values, "hosts": tuple(_require_list(values["hosts"]))})


def _parse_drill(data: dict[str, object]) -> DrillEntry:
    values = _select_known_fields(DrillEntry, data)
    items = _require_list(values.pop("rehearsed", []))
    verified = tuple(wire.from_dict(VerifiedMechanism, _select_known_fields(VerifiedMechanism, item)) for item in items)
    return wire.from_dict(DrillEntry, {**values, "ways": tuple(_require_list(values["ways"])), "rehearsed": verified})


def _require_list(value: object) -> list[Any]:
    if not isinstance(value, list):
        raise TypeError(f"{value!r} is not a list")
    return value


def _select_known_fields(record: type, data: dict[str, object], *required: str) -> dict[str, Any]:
    """Drop unknown keys, which a newer version may have written. Raises TypeError if a `required` one has the wrong
    type."""
    kinds = {field.key: field.annotation for field in wire.get_fields(record)}
    for name in data.keys() & required:
        if not isinstance(data[name], int | float if kinds[name] is float else kinds[name]):
            raise TypeError(f"{name} is {data[name]!r}")
    return {name: value for name, value in data.items() if name in kinds}
