"""Combine a host's responses into `MemberFacts`.

Responses arrive in any order or not at all; missing values stay None. A rescan counts only together with the first scan
of the same process.
"""

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from stressor.base.common.framing import parse_int
from stressor.safety.etcd.model.facts import MemberData, MemberFacts
from stressor.safety.etcd.model.readings import (
    USER_HZ,
    Alarm,
    Certificate,
    ClientFiles,
    DeviceCounters,
    Distro,
    KeyValueHash,
    ListedMember,
    MemberCounters,
    MemberStatus,
    ProcessInfo,
    RequestResult,
    ResetFlag,
)
from stressor.safety.etcd.probes import api
from stressor.safety.etcd.probes.discovery import (
    API_MANIFESTS,
    DISTRO_UNITS,
    DiscoveredMember,
    EtcdInstallation,
    detect_distro,
    detect_other_datastore,
    find_gateway,
    get_process_flags,
    get_service_name,
    identify_member,
    list_client_certificates,
    list_member_listeners,
    locate_data_dir,
)
from stressor.safety.etcd.probes.flags import EtcdFlags, parse_etcd_args
from stressor.safety.etcd.probes.host import DataDirInfo, LogTail, ProcessScan, ScannedEtcd, convert_to_ticks
from stressor.safety.etcd.probes.start_config import FORCE_NEW_CLUSTER, StartConfigSearch

_TRUE = ("true", "t", "1", "yes", "on")
"""Spellings of true in Go flags and in YAML."""


@dataclass(frozen=True, slots=True)
class HostResponses:
    """The responses received from one host so far.

    `configs` holds configuration files by path. `clock_offset_s` is the host's clock minus the local one. `problems`
    explains missing data. `data_dir` and `metrics_port` come from the inventory.
    """

    data_dir: str | None = None
    scan: ProcessScan | None = None
    rescan: ProcessScan | None = None
    installation: EtcdInstallation | None = None
    data_dir_info: DataDirInfo | None = None
    configs: Mapping[str, EtcdFlags] = field(default_factory=dict)
    log: LogTail | None = None
    client_files: ClientFiles | None = None
    certificates: tuple[Certificate, ...] = ()
    counters: tuple[MemberCounters, ...] = ()
    health: RequestResult | None = None
    livez: RequestResult | None = None
    readyz: RequestResult | None = None
    serializable: tuple[RequestResult, ...] = ()
    linearizable: tuple[RequestResult, ...] = ()
    status: tuple[MemberStatus, ...] = ()
    members: tuple[ListedMember, ...] | None = None
    hashes: tuple[KeyValueHash, ...] = ()
    clock_offset_s: float | None = None
    problems: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    metrics_port: int | None = None
    has_login_error: bool = False
    has_logged_in: bool = False
    start_config: StartConfigSearch | None = None
    served_data: MemberData | None = None
    stored_data: MemberData | None = None
    """Read from the db file, if the member served nothing."""
    has_prefix_keys: bool = False
    cluster_uid: str | None = None
    """The known cluster's UID of kube-system."""

    @property
    def identity(self) -> DiscoveredMember:
        """The member, as identified from the responses so far."""
        hints = (self.data_dir, self.data_dir_info, self.metrics_port)
        member = identify_member(self.scan, self.installation, self.configs, *hints)
        return locate_data_dir(self.scan, self.installation, member)

    @property
    def uid_to_search(self) -> str | None:
        """The known UID, if its prefix is unknown. An external etcd may hold several clusters, under any prefixes."""
        is_prefix_known = bool(self.identity.api_datastore.urls) or self.distro[0] in (Distro.K3S, Distro.RKE2)
        return None if is_prefix_known else self.cluster_uid

    @property
    def wal_dir(self) -> str:
        """The host's path of `--wal-dir`; empty if the flag is not set."""
        pod_path = self.identity.flags.get("wal-dir")
        return self.installation.resolve_host_path(pod_path) if self.installation and pod_path else pod_path

    @property
    def distro(self) -> tuple[Distro | None, tuple[str, ...]]:
        """The distribution and the evidence for it."""
        identity = self.identity
        return detect_distro(self.installation, identity.main, identity.data_dir)

    @property
    def unit(self) -> str | None:
        """The systemd unit that starts the member."""
        distro = self.distro[0]
        return get_service_name(self.identity.main) or (DISTRO_UNITS.get(distro) if distro else None)


def build_member_facts(host: str, responses: HostResponses) -> MemberFacts:
    identity = responses.identity
    responses = _drop_responses_of_other_etcd(responses, identity)
    directory = responses.data_dir_info
    files = None if responses.client_files is None else replace(responses.client_files, root=identity.root)
    problems = [*responses.problems, *_describe_ambiguity(responses, identity)]
    if responses.installation is not None and responses.installation.are_units_unread:
        problems.append("units: systemctl failed, or did not answer within 3 s")
    facts = MemberFacts(
        host,
        has_login_error=responses.has_login_error,
        problem="; ".join(dict.fromkeys(problems)),
        addresses=responses.addresses,
        data_dir=identity.data_dir,
        other_data_dir=identity.other_data_dir,
        pod_data_dir=identity.pod_data_dir,
        storage=None if directory is None else directory.storage,
        replacing=None if directory is None else directory.replacing,
        has_db=None if directory is None else directory.has_db,
        data=_build_member_data(responses, identity),
        counters=responses.counters,
        health=responses.health,
        livez=responses.livez,
        readyz=responses.readyz,
        serializable=responses.serializable,
        linearizable=responses.linearizable,
        status=responses.status,
        members=responses.members,
        alarms=_get_alarms(responses),
        hashes=responses.hashes,
        certificates=responses.certificates,
        client_files=files,
        log_tail=None if responses.log is None else responses.log.lines,
        clock_offset_s=responses.clock_offset_s,
    )
    facts = _add_process_facts(facts, responses, identity)
    return _add_configuration_facts(facts, responses, identity)


def _drop_responses_of_other_etcd(responses: HostResponses, identity: DiscoveredMember) -> HostResponses:
    if identity.other_data_dir is not None:
        # The responses may have come from another etcd.
        return HostResponses(
            responses.data_dir,
            installation=responses.installation,
            problems=responses.problems,
            addresses=responses.addresses,
        )
    if identity.other_etcd_ports and not identity.etcds:
        # The inventory's metrics URL may belong to one of the other clusters.
        return replace(responses, counters=(), health=None, livez=None, readyz=None, linearizable=())
    return responses


def _add_process_facts(facts: MemberFacts, responses: HostResponses, identity: DiscoveredMember) -> MemberFacts:
    """Add what the scans of /proc show."""
    main, scan = identity.main, responses.scan
    rescan = _find_same_process(responses.rescan, main)
    return replace(
        facts,
        is_scan_missing=responses.has_logged_in and scan is None,
        processes=None if identity.etcds is None else tuple(process.info for process in identity.etcds),
        threads=None if main is None else main.threads,
        threads_again=None if rescan is None else rescan.threads,
        listeners=None if scan is None or _has_unknown_ports(identity) else list_member_listeners(scan, identity),
        queued_again=None if responses.rescan is None else list_member_listeners(responses.rescan, identity),
        lock_owner=identity.lock_owner,
        lock_owner_name=scan.lock_holders.get(identity.lock_owner or 0) if scan else None,
        io_bytes=_pair_io_bytes(main, rescan),
        disk=_pair_device_counters(responses),
        watched_s=_get_scan_interval_s(scan, responses.rescan),
        psi_io_full_ratio=_compute_psi_ratio(scan, responses.rescan),
        uptime_ticks=None if scan is None else convert_to_ticks(scan.uptime_s),
        shim=None if main is None else main.shim,
        apiserver=None if scan is None else scan.apiserver,
    )


def _add_configuration_facts(facts: MemberFacts, responses: HostResponses, identity: DiscoveredMember) -> MemberFacts:
    """Add what starts the member, and with which flags."""
    installation, flags = responses.installation or EtcdInstallation(), identity.flags
    is_installation_missing = responses.has_logged_in and responses.installation is None
    distro, evidence = responses.distro
    unit = installation.units.get(responses.unit or "")
    certificates = list_client_certificates(flags)
    installed_version = installation.get_installed_version(distro, responses.unit)
    return replace(
        facts,
        is_installation_unread=is_installation_missing or installation.are_units_unread,
        member_name=flags.get("name") or None,
        distro=distro,
        distro_evidence=evidence,
        unit=responses.unit,
        unit_state=None if unit is None else unit.state,
        kill_mode=None if unit is None else unit.kill_mode,
        restarts=_count_restarts(responses, unit.restarts if unit is not None else None),
        manifest=installation.manifest,
        installed_version=installed_version,
        client_port=identity.client_port if flags else None,
        peer_port=identity.peer_port if flags else None,
        gateway=find_gateway(flags),
        election_timeout_s=flags.election_timeout_s,
        heartbeat_s=flags.heartbeat_s,
        initial_corrupt_check=flags.has_initial_corrupt_check(installed_version),
        serves_api=_should_serve_api(responses),
        api_port=parse_int(installation.get_server_setting(distro, "https-listen-port")),
        runtime_socket=installation.get_runtime_socket(_parse_shim_socket(facts.shim)),
        peer_urls=tuple(url.geturl() for url in flags.get_urls("initial-advertise-peer-urls")),
        client_urls=tuple(url.geturl() for url in flags.get_urls("advertise-client-urls")),
        wal_dir=_get_separate_wal_dir(identity, responses.wal_dir),
        server_files=certificates[-1] if certificates else None,
        reset_flags=_list_reset_flags(responses, identity),
        is_start_config_unread=_is_start_config_unread(responses),
        other_datastore=detect_other_datastore(responses.scan, responses.installation, identity),
        api_etcd_urls=identity.api_datastore.urls,
        other_etcd_ports=identity.other_etcd_ports,
    )


def _build_member_data(responses: HostResponses, identity: DiscoveredMember) -> MemberData:
    data = responses.served_data or responses.stored_data or MemberData()
    if not data.version and responses.status:
        # The db of a member that answers is not read. A restart must still find a program that can open it.
        data = replace(data, version=responses.status[-1].storage_version)
    datastore, directory = identity.api_datastore, responses.data_dir_info
    # A missing namespace proves nothing under a guessed prefix, or in an etcd that holds only events.
    is_namespace_expected = identity.client_port in datastore.ports or (
        responses.has_prefix_keys and identity.client_port not in datastore.override_ports
    )
    has_wal = None if directory is None else directory.has_wal
    return replace(data, has_wal=has_wal, lacks_namespace=data.lacks_namespace and is_namespace_expected)


def _list_reset_flags(responses: HostResponses, identity: DiscoveredMember) -> tuple[ResetFlag, ...]:
    """Return the reset flags in the start configuration and in the member's processes.

    A process counts even if no file has the flag: it came from somewhere, and may come from there again.
    """
    reset_flags = [] if responses.start_config is None else list(responses.start_config.reset_flags)
    for process in identity.etcds or ():
        if get_process_flags(process, responses.configs, responses.data_dir).is_enabled(FORCE_NEW_CLUSTER):
            reset_flags.append(ResetFlag(FORCE_NEW_CLUSTER, f"the running process {process.info.pid}"))
    if not reset_flags and identity.flags.is_enabled(FORCE_NEW_CLUSTER):
        manifest = None if responses.installation is None else responses.installation.manifest
        reset_flags.append(ResetFlag(FORCE_NEW_CLUSTER, manifest or "etcd's environment or configuration file"))
    return tuple(reset_flags)


def _is_start_config_unread(responses: HostResponses) -> bool:
    has_etcd_answered = bool(responses.counters or responses.status) or responses.health is not None
    if responses.scan is None and not has_etcd_answered:
        # The host counts as unreachable: no new plan starts or pauses its member.
        return False
    return responses.start_config is None or bool(responses.start_config.unread)


def _get_separate_wal_dir(identity: DiscoveredMember, wal_dir: str) -> str | None:
    if not wal_dir or os.path.normpath(wal_dir) == os.path.normpath(f"{identity.data_dir}/member/wal"):
        return None
    return wal_dir


def _should_serve_api(responses: HostResponses) -> bool | None:
    """Return whether this host should run an API server.

    An RKE2 or k3s server does unless its configuration disables it. The manifest proves nothing
    there: RKE2 deletes it at each start. Elsewhere the process or the manifest decides.
    """
    if responses.scan is not None and responses.scan.apiserver is not None:
        return True
    main, distro = responses.identity.main, responses.distro[0]
    if distro in (Distro.RKE2, Distro.K3S):
        setting = (responses.installation or EtcdInstallation()).get_server_setting(distro, "disable-apiserver")
        flag = parse_etcd_args(() if main is None else main.info.argv).get("disable-apiserver")
        return (flag or setting).lower() not in _TRUE
    if responses.installation is None or responses.scan is None:
        return None
    return bool(API_MANIFESTS & responses.installation.existing_paths)


def _has_unknown_ports(identity: DiscoveredMember) -> bool:
    """Return whether the member's ports are unknown because a command line could not be read."""
    return identity.etcds is None or not all(process.info.argv for process in identity.etcds)


def _describe_ambiguity(responses: HostResponses, identity: DiscoveredMember) -> tuple[str, ...]:
    if responses.scan is None or not responses.scan.sees_all or identity.etcds is not None:
        return ()
    if not all(process.info.argv for process in responses.scan.etcds):
        return ("several etcd processes run on the host, and their command lines could not be read",)
    return ("several etcd processes run on the host: select one with etcd_data_dir or --data-dir",)


def _get_alarms(responses: HostResponses) -> tuple[tuple[str, Alarm], ...] | None:
    """Return the alarms from the status. Without one, a passing /health means that there are none."""
    if responses.status:
        return api.parse_alarms(responses.status[-1])
    return () if responses.health is not None and responses.health.ok else None


def get_process_start_unix_s(scan: ProcessScan | None, main: ScannedEtcd | None) -> float | None:
    """Return when the process started, on the host's clock."""
    if scan is None or main is None or scan.unix_s is None or scan.uptime_s is None:
        return None
    return scan.unix_s - scan.uptime_s + main.info.start_ticks / USER_HZ


def _find_same_process(rescan: ProcessScan | None, main: ScannedEtcd | None) -> ScannedEtcd | None:
    """Find the same process in the rescan. A recycled pid has a different start time."""
    if rescan is None or main is None:
        return None
    key = (main.info.pid, main.info.start_ticks)
    return next((process for process in rescan.etcds if (process.info.pid, process.info.start_ticks) == key), None)


def _pair_io_bytes(main: ScannedEtcd | None, rescan: ScannedEtcd | None) -> tuple[int, int] | None:
    if main is None or rescan is None or main.io_bytes is None or rescan.io_bytes is None:
        return None
    return main.io_bytes, rescan.io_bytes


def _pair_device_counters(responses: HostResponses) -> tuple[DeviceCounters, DeviceCounters] | None:
    """Return both samples of the device that holds the db."""
    directory = responses.data_dir_info
    if directory is None or directory.db is None or not responses.scan or not responses.rescan:
        return None
    device = directory.db[0]
    number = (os.major(device), os.minor(device))
    first, last = responses.scan.disks.get(number), responses.rescan.disks.get(number)
    return None if first is None or last is None else (first, last)


def _get_scan_interval_s(first: ProcessScan | None, rescan: ProcessScan | None) -> float | None:
    """Return the time between the scans, from the host's uptime."""
    if first is None or rescan is None or first.uptime_s is None or rescan.uptime_s is None:
        return None
    return rescan.uptime_s - first.uptime_s


def _compute_psi_ratio(first: ProcessScan | None, rescan: ProcessScan | None) -> float | None:
    if first is None or rescan is None or first.psi_us is None or rescan.psi_us is None:
        return None
    span_s = _get_scan_interval_s(first, rescan)
    return min(1.0, (rescan.psi_us - first.psi_us) / 1e6 / span_s) if span_s else None


def _count_restarts(responses: HostResponses, by_unit: int | None) -> int | None:
    """Return the container's restart count, or the unit's if the unit runs etcd directly."""
    if responses.log is not None and responses.log.restarts is not None:
        return responses.log.restarts
    return by_unit if responses.distro[0] in (Distro.SYSTEMD, Distro.K3S) else None


def _parse_shim_socket(shim: ProcessInfo | None) -> str | None:
    """Return containerd's socket from the shim's `-address` argument."""
    argv = () if shim is None else shim.argv
    match = re.search(r"(?:^| )--?address[ =](\S+)", " ".join(argv))
    return match[1] if match else None
