"""Combine a host's responses into `MemberFacts`.

Responses arrive in any order or not at all; missing values stay None. A rescan counts only together with the first scan
of the same process.
"""

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from stressor.core.member import (
    Alarm,
    Certificate,
    ClientFiles,
    Counters,
    DiskUse,
    Distro,
    Executable,
    Hash,
    ListedMember,
    MemberFacts,
    Status,
    Try,
)
from stressor.framing import whole
from stressor.probes import etcd_api
from stressor.probes.etcd_flags import EtcdFlags, of_words
from stressor.probes.identity import Identity, gateway, identify, listeners
from stressor.probes.papers import Log, Place
from stressor.probes.processes import Look, Seen, ticks
from stressor.probes.site import API_MANIFESTS, UNITS, Site, distro_of, service_of

_TRUE = ("true", "t", "1", "yes", "on")
"""Spellings of true in Go flags and in YAML."""


@dataclass(frozen=True, slots=True)
class Answers:
    """The responses received from one host so far.

    `configs` holds configuration files by path. `clock_offset_s` is the host's clock minus the local one. `problems`
    explains missing data. `data_dir` and `metrics_port` come from the inventory.
    """

    data_dir: str | None = None
    look: Look | None = None
    look_again: Look | None = None
    site: Site | None = None
    place: Place | None = None
    configs: Mapping[str, EtcdFlags] = field(default_factory=dict)
    log: Log | None = None
    client_files: ClientFiles | None = None
    certificates: tuple[Certificate, ...] = ()
    counters: tuple[Counters, ...] = ()
    health: Try | None = None
    livez: Try | None = None
    readyz: Try | None = None
    serializable: tuple[Try, ...] = ()
    linearizable: tuple[Try, ...] = ()
    status: tuple[Status, ...] = ()
    members: tuple[ListedMember, ...] | None = None
    hashes: tuple[Hash, ...] = ()
    clock_offset_s: float | None = None
    problems: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    metrics_port: int | None = None

    @property
    def identity(self) -> Identity:
        """The member, as identified from the responses so far."""
        asked = (self.data_dir, self.place, self.metrics_port)
        return identify(self.look, self.site, self.configs, *asked)

    @property
    def distro(self) -> tuple[Distro | None, tuple[str, ...]]:
        """The distribution and the evidence for it."""
        found = self.identity
        return distro_of(self.site, found.main, found.data_dir)

    @property
    def unit(self) -> str | None:
        """The systemd unit that starts the member."""
        distro = self.distro[0]
        return service_of(self.identity.main) or (UNITS.get(distro) if distro else None)


def facts(host: str, told: Answers) -> MemberFacts:
    found, site = told.identity, told.site or Site()
    if found.other_data_dir is not None:
        # The responses may have come from another etcd.
        told = Answers(told.data_dir, site=told.site, problems=told.problems, addresses=told.addresses)
    main = found.main
    distro, evidence = told.distro
    unit = site.units.get(told.unit or "")
    again = _same(told.look_again, main)
    files = None if told.client_files is None else replace(told.client_files, root=found.root)
    return MemberFacts(
        host,
        problem="; ".join(dict.fromkeys((*told.problems, *_ambiguous(told, found)))),
        addresses=told.addresses,
        member_name=found.flags.get("name") or None,
        distro=distro,
        distro_evidence=evidence,
        data_dir=found.data_dir,
        other_data_dir=found.other_data_dir,
        unit=told.unit,
        unit_state=None if unit is None else unit.state,
        manifest=site.manifest,
        client_port=found.client_port if found.flags else None,
        peer_port=found.peer_port if found.flags else None,
        gateway=gateway(found.flags),
        processes=None if found.etcds is None else tuple(one.run for one in found.etcds),
        threads=None if main is None else main.threads,
        threads_again=None if again is None else again.threads,
        listeners=None if told.look is None or _unread(found) else listeners(told.look, found),
        queued_again=None if told.look_again is None else listeners(told.look_again, found),
        lock_owner=found.lock_owner,
        io_bytes=_io_bytes(main, again),
        disk=_disk(told),
        watched_s=_watched_s(told.look, told.look_again),
        psi_io_full_ratio=_psi_ratio(told.look, told.look_again),
        storage=None if told.place is None else told.place.storage,
        counters=told.counters,
        health=told.health,
        livez=told.livez,
        readyz=told.readyz,
        serializable=told.serializable,
        linearizable=told.linearizable,
        status=told.status,
        members=told.members,
        alarms=_alarms(told),
        hashes=told.hashes,
        certificates=told.certificates,
        log_tail=None if told.log is None else told.log.lines,
        clock_offset_s=told.clock_offset_s,
        uptime_ticks=None if told.look is None else ticks(told.look.uptime_s),
        election_timeout_s=found.flags.election_timeout_s,
        heartbeat_s=found.flags.heartbeat_s,
        initial_corrupt_check=found.flags.initial_corrupt_check,
        restarts=_restarts(told, unit.restarts if unit is not None else None),
        shim=None if main is None else main.shim,
        apiserver=None if told.look is None else told.look.apiserver,
        serves_api=_serves_api(told),
        api_port=whole(site.get_server_setting(distro, "https-listen-port")),
        runtime_socket=site.runtime(_shims_socket(None if main is None else main.shim)),
        client_files=files,
        kill_mode=None if unit is None else unit.kill_mode,
        replacing=None if told.place is None else told.place.replacing,
        has_db=None if told.place is None else told.place.has_db,
        lock_owner_name=told.look.lock_holders.get(found.lock_owner or 0) if told.look else None,
    )


def _serves_api(told: Answers) -> bool | None:
    """Whether this host should run an API server.

    An RKE2 or k3s server does unless its configuration disables it. The manifest proves nothing
    there: RKE2 deletes it at each start. Elsewhere the process or the manifest decides.
    """
    if told.look is not None and told.look.apiserver is not None:
        return True
    main, distro = told.identity.main, told.distro[0]
    if distro in (Distro.RKE2, Distro.K3S):
        setting = (told.site or Site()).get_server_setting(distro, "disable-apiserver")
        flag = of_words(() if main is None else main.run.argv).get("disable-apiserver")
        return (flag or setting).lower() not in _TRUE
    return None if told.site is None or told.look is None else bool(API_MANIFESTS & told.site.places)


def _unread(found: Identity) -> bool:
    """Return whether the member's ports are unknown because a command line could not be read."""
    return found.etcds is None or not all(one.run.argv for one in found.etcds)


def _ambiguous(told: Answers, found: Identity) -> tuple[str, ...]:
    if told.look is None or not told.look.sees_all or found.etcds is not None:
        return ()
    if not all(one.run.argv for one in told.look.etcds):
        return ("several etcd processes run on the host, and their command lines could not be read",)
    return ("several etcd processes run on the host: select one with etcd_data_dir or --data-dir",)


def _alarms(told: Answers) -> tuple[tuple[str, Alarm], ...] | None:
    """Return the alarms from the status. Without one, a passing /health means that there are none."""
    if told.status:
        return etcd_api.alarms(told.status[-1])
    return () if told.health is not None and told.health.ok else None


def began_unix_s(look: Look | None, main: Seen | None) -> float | None:
    """Return when the process started, on the host's clock."""
    if look is None or main is None or look.unix_s is None or look.uptime_s is None:
        return None
    return look.unix_s - look.uptime_s + main.run.start_ticks / 100.0


def _same(again: Look | None, main: Seen | None) -> Seen | None:
    """Find the same process in the rescan. A recycled pid has a different start time."""
    if again is None or main is None:
        return None
    ours = (main.run.pid, main.run.start_ticks)
    return next((one for one in again.etcds if (one.run.pid, one.run.start_ticks) == ours), None)


def _io_bytes(main: Seen | None, again: Seen | None) -> tuple[int, int] | None:
    if main is None or again is None or main.io_bytes is None or again.io_bytes is None:
        return None
    return main.io_bytes, again.io_bytes


def _disk(told: Answers) -> tuple[DiskUse, DiskUse] | None:
    """Return both samples of the device that holds the db."""
    if told.place is None or told.place.db is None or not told.look or not told.look_again:
        return None
    device = told.place.db[0]
    number = (os.major(device), os.minor(device))
    first, last = told.look.disks.get(number), told.look_again.disks.get(number)
    return None if first is None or last is None else (first, last)


def _watched_s(first: Look | None, again: Look | None) -> float | None:
    """Return the time between the scans, from the host's uptime."""
    if first is None or again is None or first.uptime_s is None or again.uptime_s is None:
        return None
    return again.uptime_s - first.uptime_s


def _psi_ratio(first: Look | None, again: Look | None) -> float | None:
    if first is None or again is None or first.psi_us is None or again.psi_us is None:
        return None
    span_s = _watched_s(first, again)
    return min(1.0, (again.psi_us - first.psi_us) / 1e6 / span_s) if span_s else None


def _restarts(told: Answers, by_unit: int | None) -> int | None:
    """Return the container's restart count, or the unit's if the unit runs etcd directly."""
    if told.log is not None and told.log.restarts is not None:
        return told.log.restarts
    return by_unit if told.distro[0] in (Distro.SYSTEMD, Distro.K3S) else None


def _shims_socket(shim: Executable | None) -> str | None:
    """Return containerd's socket from the shim's `-address` argument."""
    words = () if shim is None else shim.argv
    found = re.search(r"(?:^| )--?address[ =](\S+)", " ".join(words))
    return found[1] if found else None
