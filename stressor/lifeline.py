"""The lifeline file: one JSON file per cluster with everything that the emergency commands need.

`abort`, `diagnose` and `recover` read it with only the standard library, without DNS or prompts (I6). It holds IP
addresses and key paths, never keys. Preflight writes it, and each run adds itself before starting load.
"""

import fcntl
import hashlib
import ipaddress
import json
import os
import re
import stat
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from types import MappingProxyType
from typing import Any

from stressor import wire
from stressor.errors import ConfigError
from stressor.model import Host, Role, Route, Transport
from stressor.system import exists

SCHEMA = 1
RUNS_KEPT = 20
DRILLS_KEPT = 1000
LOCK_WAIT_S = 2.0
CLOCK_SLACK_S = 3600.0
"""A run may be active for this long after its deadline. The most common clock error is a one-hour time zone offset."""
_CLUSTER = re.compile(r"[a-z0-9]([-a-z0-9.]{0,61}[a-z0-9])?")


@wire.names(
    "run started_unix_s deadline_unix_s journal_path namespace kubeconfig_path hosts",
    "closed_unix_s context beat_timeout_s control_path",
)
@dataclass(frozen=True, slots=True)
class RunEntry:
    """A run that may have load on the cluster.

    `hosts` have a guard. `deadline_unix_s` is the latest end of the load. `closed_unix_s` is None until the load is
    proven stopped. `kubeconfig_path` is a list in KUBECONFIG format. `beat_timeout_s` is the guards' heartbeat timeout.
    `control_path` is the run's control socket.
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


@wire.names("way at_unix_s access")
@dataclass(frozen=True, slots=True)
class ProvenWay:
    """A route or backstop that passed a drill, with the time and the access digest."""

    way: str
    at_unix_s: float
    access: str


@wire.names("host at_unix_s ways access rehearsed")
@dataclass(frozen=True, slots=True)
class DrillEntry:
    """A host's last drill in which all of `mechanisms` passed.

    `access` is the host's access digest at the time; other settings are untested. `verified` has a separate date for
    each route and backstop.
    """

    host: str
    at_unix_s: float
    ways: tuple[str, ...]
    access: str
    rehearsed: tuple[ProvenWay, ...] = ()


@wire.names("cluster written_unix_s hosts runs drills")
@dataclass(frozen=True, slots=True)
class Lifeline:
    """One cluster. `runs` holds the latest MAX_RUNS, oldest first. `drills` has one entry per host."""

    cluster: str
    written_unix_s: float
    hosts: tuple[Host, ...]
    runs: tuple[RunEntry, ...] = ()
    drills: tuple[DrillEntry, ...] = ()

    @property
    def open_runs(self) -> tuple[RunEntry, ...]:
        """The runs that are not proven stopped."""
        return tuple(run for run in self.runs if run.closed_unix_s is None)


def access_of(host: Host) -> str:
    """Return a short digest of a host's routes, keys, sudo setting and transport."""
    known = (wire.to_dict(host)["routes"], host.become, str(host.transport))
    return hashlib.sha256(json.dumps(known).encode()).hexdigest()[:16]


def route_access(host: Host, number: int) -> str:
    """Return the access digest of the route with index `number`."""
    return access_of(replace(host, routes=(host.routes[number],)))


def state_dir(env: Mapping[str, str]) -> Path:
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


def runs_dir(state: Path) -> Path:
    return state / "runs"


def journal_path(state: Path, run: str) -> Path:
    return runs_dir(state) / run / "journal.jsonl"


def path_of(state: Path, cluster: str) -> Path:
    """Return the lifeline path of `cluster`. Raises ConfigError if the name is invalid."""
    if not _CLUSTER.fullmatch(cluster):
        raise ConfigError((f"`{cluster}` is not a valid cluster name: use a-z, 0-9, `-` and `.`",))
    return state / "lifeline" / f"{cluster}.json"


def known_clusters(state: Path) -> tuple[str, ...]:
    """Return the sorted names of the clusters that have a lifeline file."""
    return tuple(sorted(path.stem for path in (state / "lifeline").glob("*.json")))


def read(path: Path) -> Lifeline:
    """Read a lifeline file. Raises ConfigError if it is missing or damaged."""
    try:
        data = json.loads(path.read_bytes())
    except OSError as error:
        raise ConfigError((f"{path}: cannot be read: {error.strerror}",)) from error
    except (ValueError, RecursionError) as error:
        raise _damaged(path, "not JSON") from error
    try:
        return _lifeline(data)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise _damaged(path, f"{type(error).__name__} {error}") from error


def permission_warning(path: Path) -> str | None:
    """Return a warning if other users can change the file, and so redirect an abort. Never raises.

    The text continues a sentence that starts with the file name. A missing file gives None.
    """
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    except OSError as error:
        return f"cannot be checked: {error.strerror}"
    return permission_flaw(status.st_uid, status.st_mode, os.geteuid())


def permission_flaw(owner_uid: int, mode: int, own_uid: int) -> str | None:
    """Check the owner and mode. The text must fit on one line of abort output."""
    if owner_uid not in (0, own_uid):
        return f"is owned by another user (uid {owner_uid})"
    if stat.S_IMODE(mode) & 0o077:
        return "is open to others: chmod 600 it"
    return None


def write(state: Path, lifeline: Lifeline) -> Path:
    """Write the file atomically with mode 0600. Raises ConfigError for a non-IP address or a failed write."""
    path = path_of(state, lifeline.cluster)
    try:
        for host in lifeline.hosts:
            _check_addresses(host.name, host.routes)
    except ValueError as error:
        raise ConfigError((f"{path}: {error}",)) from error
    # Keep the drills of removed hosts: each is tied to its routes, and the host may return.
    kept = replace(lifeline, runs=lifeline.runs[-RUNS_KEPT:], drills=lifeline.drills[-DRILLS_KEPT:])
    document = {"schema": SCHEMA, **wire.to_dict(kept), "hosts": [*map(_encode_host, kept.hosts)]}
    text = json.dumps(document, indent=1, default=_plain)
    try:
        replace_file(path, text.encode("ascii") + b"\n")
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error
    return path


def read_or_create(state: Path, cluster: str) -> Lifeline:
    """Read the cluster's file, or return an empty lifeline if there is none.

    Raises ConfigError if the file is damaged, because replacing it would silently lose its runs.
    """
    path = path_of(state, cluster)
    return read(path) if exists(path) else Lifeline(cluster, 0.0, ())


def record_run(state: Path, cluster: str, entry: RunEntry) -> Path:
    """Add or replace a run. Raises ConfigError."""
    return _with_runs(state, cluster, lambda runs: (*(r for r in runs if r.run != entry.run), entry))


def close_run(state: Path, cluster: str, run: str, now_unix_s: float) -> Path:
    """Mark the run as proven stopped. An unknown run is ignored."""
    return _with_runs(
        state,
        cluster,
        lambda runs: tuple(replace(r, closed_unix_s=now_unix_s) if r.run == run else r for r in runs),
    )


def record_drills(
    state: Path,
    cluster: str,
    entries: tuple[DrillEntry, ...],
    failed: Mapping[str, frozenset[str]] = MappingProxyType({}),
) -> Path:
    """Merge new drill results into the file. Raises ConfigError.

    An entry without `mechanisms` leaves the last complete drill in place. Earlier results keep their dates, unless they
    were repeated or are listed in `failed`.
    """
    path, new = path_of(state, cluster), {entry.host: entry for entry in entries}
    with _locked(path):
        known = read(path)
        old = {drill.host: drill for drill in known.drills}
        kept = tuple(drill for drill in known.drills if drill.host not in new)
        fresh = (_merged(old.get(n), e, failed.get(n, frozenset())) for n, e in new.items())
        return write(state, replace(known, drills=(*kept, *fresh)))


def _merged(old: DrillEntry | None, new: DrillEntry, failed: frozenset[str]) -> DrillEntry:
    if old is None:
        return new
    over = failed | {one.way for one in new.rehearsed}
    rehearsed = (*(one for one in old.rehearsed if one.way not in over), *new.rehearsed)
    return replace(new if new.ways else old, rehearsed=rehearsed)


@contextmanager
def exclusive(state: Path, cluster: str) -> Iterator[Path]:
    """Hold the writer lock and yield the file's path. Raises ConfigError.

    The only writer in this module that may be called inside is `write_lifeline`.
    """
    path = path_of(state, cluster)
    with _locked(path):
        yield path


_Runs = tuple[RunEntry, ...]


def _with_runs(state: Path, cluster: str, change: Callable[[_Runs], _Runs]) -> Path:
    path = path_of(state, cluster)
    with _locked(path):
        known = read(path)
        return write(state, replace(known, runs=change(known.runs)))


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Serialise writers. Readers never lock, so that abort never waits."""
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        fd = os.open(path.with_suffix(".lock"), os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error
    try:
        _lock(fd, path)
        yield
    finally:
        os.close(fd)


def _lock(fd: int, path: Path) -> None:
    give_up = time.monotonic() + LOCK_WAIT_S
    while True:
        try:
            return fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            if time.monotonic() > give_up:
                raise ConfigError((f"{path}: another process holds its lock",)) from error
            time.sleep(0.02)


def replace_file(path: Path, data: bytes) -> None:
    """Replace `path` atomically with mode 0600, without following symlinks. Raises OSError."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    fd = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, 0o600)
    try:
        with open(fd, "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(fd)
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
    folder = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)


def _encode_host(host: Host) -> dict[str, Any]:
    """Store the etcd role under a separate key. Older releases reject unknown roles but ignore unknown keys."""
    data = wire.to_dict(replace(host, roles=host.roles - {Role.ETCD}))
    return {**data, "etcd_role": True} if Role.ETCD in host.roles else data


def _plain(value: object) -> object:
    if isinstance(value, frozenset):
        return sorted(value)
    raise TypeError(f"a {type(value).__name__} cannot be stored in a lifeline file")


def _check_addresses(name: str, routes: tuple[Route, ...]) -> None:
    for route in routes:
        try:
            ipaddress.ip_address(route.address)
        except ValueError as error:
            message = f"host {name}: `{route.address}` is not an IP address; abort must work without DNS"
            raise ValueError(message) from error
        _check_addresses(name, route.jumps)


def _damaged(path: Path, what: str) -> ConfigError:
    remedy = "move it aside and run `stressor run`; until then, use `stressor abort --host IP`"
    return ConfigError((f"{path}: damaged ({what}): {remedy}",))


def _lifeline(data: dict[str, object]) -> Lifeline:
    if data["schema"] != SCHEMA:
        raise ValueError(f"schema {data['schema']}, expected {SCHEMA}")
    kept = _known(Lifeline, data, "cluster")
    hosts, runs = _list(kept.pop("hosts")), _list(kept.pop("runs", []))
    drills = tuple(map(_drill, _list(kept.pop("drills", []))))
    nested = {"hosts": tuple(map(_host, hosts)), "runs": tuple(map(_run, runs)), "drills": drills}
    return wire.from_dict(Lifeline, {**kept, **nested})


def _host(data: dict[str, object]) -> Host:
    kept = _known(Host, data, "name")
    etcd_role = {Role.ETCD} if data.get("etcd_role") is True else set()
    host = wire.from_dict(
        Host,
        {
            **kept,
            "routes": tuple(_route(route) for route in _list(kept["routes"])),
            "roles": frozenset(Role(role) for role in _list(kept["roles"])) | etcd_role,
            "transport": Transport(kept["transport"]),
            "fence": tuple(str(word) for word in _list(kept.get("fence", []))),
            "fence_check": tuple(str(word) for word in _list(kept.get("fence_check", []))),
            "ceph_pools": tuple(str(pool) for pool in _list(kept.get("ceph_pools", []))),
            "ceph_secondary_pools": tuple(map(str, _list(kept.get("ceph_secondary_pools", [])))),
        },
    )
    _check_addresses(host.name, host.routes)
    return host


def _route(data: dict[str, object]) -> Route:
    kept = _known(Route, data, *(field.key for field in wire.get_fields(Route) if field.key != "jumps"))
    return wire.from_dict(Route, {**kept, "jumps": tuple(map(_route, _list(kept.get("jumps", []))))})


def _run(data: dict[str, object]) -> RunEntry:
    times = ("started_unix_s", "deadline_unix_s") if data.get("closed_unix_s") is None else ()
    kept = _known(RunEntry, data, "run", *times)
    # Invalid optional fields must not prevent an abort.
    for name, kind in (("control_path", str), ("beat_timeout_s", int | float)):
        if not isinstance(kept.get(name), kind):
            kept.pop(name, None)
    return wire.from_dict(RunEntry, {**kept, "hosts": tuple(_list(kept["hosts"]))})


def _drill(data: dict[str, object]) -> DrillEntry:
    kept = _known(DrillEntry, data)
    ways = _list(kept.pop("rehearsed", []))
    rehearsed = tuple(wire.from_dict(ProvenWay, _known(ProvenWay, one)) for one in ways)
    return wire.from_dict(DrillEntry, {**kept, "ways": tuple(_list(kept["ways"])), "rehearsed": rehearsed})


def _list(value: object) -> list:  # type: ignore[type-arg]
    if not isinstance(value, list):
        raise TypeError(f"{value!r} is not a list")
    return value


def _known(record: type, data: dict[str, object], *needed: str) -> dict[str, Any]:
    """Drop unknown keys, which a newer version may have written. Raises TypeError if a `required` one has the wrong
    type."""
    kinds = {field.key: field.annotation for field in wire.get_fields(record)}
    for name in data.keys() & needed:
        if not isinstance(data[name], int | float if kinds[name] is float else kinds[name]):
            raise TypeError(f"{name} is {data[name]!r}")
    return {name: value for name, value in data.items() if name in kinds}
