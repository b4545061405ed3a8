"""Read one host's distribution and etcd settings over SSH. Nothing on the host is changed.

A host without etcd costs one command. A member costs one more, one for each configuration file, and the test of its
metrics URL.
"""

from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, replace

from stressor.access.net.tunnel import FetchedPage, Scraper, TlsFilePaths, describe_fetch_result
from stressor.access.ssh.base import Remote
from stressor.access.ssh.query import (
    require_value,
    run_query,
)
from stressor.base.common.concurrency import Deadline
from stressor.base.common.framing import HostQuery, build_script_query, join_scripts
from stressor.base.common.host_scripts import load_scripts
from stressor.base.common.metrics_url import find_url_problem, is_tls_url
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Role
from stressor.engine.signals.etcd import parse_etcd_metrics
from stressor.safety.discovery import analysis
from stressor.safety.discovery.analysis import CertificatePaths
from stressor.safety.discovery.model import EtcdStatus, HostDiscovery
from stressor.safety.etcd.probes import scripts
from stressor.safety.etcd.probes.discovery import (
    DiscoveredMember,
    EtcdInstallation,
    detect_distro,
    list_config_paths,
    parse_installation,
)
from stressor.safety.etcd.probes.flags import parse_etcd_config
from stressor.safety.etcd.probes.host import (
    HIDDEN_PROCESSES,
    ProcessScan,
    extract_config_text,
    parse_data_dir_info,
    parse_process_scan,
)

DISCOVERY_DEADLINE_S = 20.0
"""For one host, including the login."""
REQUEST_DEADLINE_S = 3.0
"""For one attempt to read the metrics, which etcd serves from memory."""


def discover_host(
    remote: Remote, *, deadline_s: float = DISCOVERY_DEADLINE_S, previous_data_dir: str | None = None
) -> HostDiscovery:
    """Discover the host's distribution and etcd member. A failure is returned as unknown values, never raised.

    The host's etcd variables select the member if there are several. `previous_data_dir` is where an earlier discovery
    found a member; while its database exists, the member is stopped rather than absent.
    """
    try:
        return _HostReader(remote, Deadline.after(deadline_s)).discover(previous_data_dir)
    except RemoteError as error:
        return HostDiscovery(problem=str(error))


@dataclass(frozen=True, slots=True)
class _HostReader:
    remote: Remote
    deadline: Deadline

    def discover(self, previous_data_dir: str | None) -> HostDiscovery:
        """Raises RemoteError if the host's processes or configuration files cannot be read."""
        host = self.remote.host
        argv = join_scripts((*scripts.list_scan_scripts(), scripts.build_installation_command()))
        scan, installation = self._run_query(HostQuery(argv, _parse_processes, "the process list is incomplete"))
        configs = {}
        for path, root in list_config_paths(scan, installation, host.etcd_data_dir).items():
            output = self._run_query(HostQuery(scripts.build_read_files_command(root, (path,)), str))
            configs[path] = parse_etcd_config(extract_config_text(output))
        member = analysis.select_member(host, scan, installation, configs)
        result = HostDiscovery(distro=detect_distro(installation, member.main, member.data_dir)[0])
        try:
            if member.main is None:
                return self._describe_missing_process(result, scan, installation, member, previous_data_dir)
            if not member.flags:
                return replace(result, problem=f"the settings of process {member.main.info.pid} cannot be read")
            ports = scan.list_ports(member.main)
            result = replace(
                result,
                etcd=EtcdStatus.RUNNING,
                election_timeout_s=analysis.parse_election_timeout_s(member.flags),
                configured_data_dir=member.flags.get("data-dir"),
                listening_ports=ports,
            )
            return self._describe_member(result, member, analysis.list_metrics_urls(member.flags, ports))
        except RemoteError as error:
            return replace(result, problem=str(error))

    def _describe_missing_process(
        self,
        result: HostDiscovery,
        scan: ProcessScan,
        installation: EtcdInstallation,
        member: DiscoveredMember,
        previous_data_dir: str | None,
    ) -> HostDiscovery:
        if not scan.sees_all:
            return replace(result, problem=HIDDEN_PROCESSES)
        if member.etcds is None or any(process.in_host_network is not False for process in scan.etcds):
            return replace(result, problem="cannot tell which etcd process is the member: check etcd_data_dir")
        # On one of the cluster's own nodes, an etcd in a pod network is a workload.
        if scan.etcds and Role.BYSTANDER in self.remote.host.roles:
            return replace(result, problem="etcd runs in a pod network")
        data_dir = member.data_dir or previous_data_dir
        has_db: bool | None = False
        if data_dir is not None:
            info = parse_data_dir_info(self._run_query(HostQuery(scripts.build_data_dir_command(data_dir, ""), str)))
            has_db = None if info is None else info.has_db
        if has_db or installation.manifest is not None:
            return replace(result, etcd=EtcdStatus.STOPPED, data_dir=data_dir, problem="etcd is not running")
        if has_db is None:
            return replace(result, problem=f"no etcd is running, and {data_dir} cannot be read")
        return replace(result, etcd=EtcdStatus.ABSENT)

    def _describe_member(self, result: HostDiscovery, member: DiscoveredMember, urls: Sequence[str]) -> HostDiscovery:
        """Add the member's data directory and a metrics URL that works."""
        declared_url, data_dir = self.remote.host.etcd_metrics_url, member.flags.get("data-dir")
        urls = urls if declared_url is None else (declared_url,)
        candidates = analysis.list_certificate_paths(member.flags) if any(map(is_tls_url, urls)) else ()
        used_paths = (data_dir, *(path for candidate in candidates for path in candidate))
        paths = [path for path in dict.fromkeys(used_paths) if path.startswith("/")]
        query = build_script_query(
            "host_paths",
            load_scripts("stressor.safety.discovery", "host_paths"),
            member.root,
            *paths,
            parse=lambda facts: facts,
        )
        facts = self._run_query(replace(query, incomplete_reason="the list of etcd's files is incomplete"))
        host_paths = analysis.parse_host_paths(facts, paths)
        # findmnt would resolve a path below /proc/PID/root to the wrong mount.
        is_on_host = bool(data_dir) and host_paths.get(data_dir) == data_dir
        result = replace(
            result, data_dir=data_dir if is_on_host else None, has_tls_client=facts.get_last("tls_client") == "yes"
        )
        return self._select_url(result, urls, self._list_certificates(candidates, host_paths))

    def _list_certificates(
        self, candidates: Sequence[CertificatePaths], host_paths: dict[str, str]
    ) -> tuple[TlsFilePaths, ...]:
        """Return the certificates to try. Files that the inventory names replace the discovered ones."""
        host = self.remote.host
        existing = analysis.translate_certificate_paths(candidates, host_paths) or (("", "", ""),)
        merged = (
            TlsFilePaths(host.etcd_ca_file or ca, host.etcd_cert_file or cert, host.etcd_key_file or key)
            for ca, cert, key in existing
        )
        return tuple(files for files in dict.fromkeys(merged) if files.ca)

    def _select_url(
        self, result: HostDiscovery, urls: Sequence[str], certificates: Sequence[TlsFilePaths]
    ) -> HostDiscovery:
        problems = []
        for url in urls:
            attempts: Sequence[TlsFilePaths | None] = certificates if is_tls_url(url) else (None,)
            if not attempts:
                problems.append(f"{url}: etcd's certificates were not found")
            for files in attempts:
                if problem := find_url_problem(url) or self._test_url(url, files):
                    problems.append(f"{url}: {problem}")
                    continue
                ca, cert, key = (None, None, None) if files is None else (files.ca, files.cert, files.key)
                return replace(result, metrics_url=url, ca_file=ca, cert_file=cert or None, key_file=key or None)
        return replace(result, problem=problems[0] if problems else "etcd listens on no TCP port that serves metrics")

    def _test_url(self, url: str, files: TlsFilePaths | None) -> str | None:
        """Return why `url` does not serve a member's metrics, or None if it does."""
        if self.deadline.is_expired():
            return "no time was left to test it"
        with closing(Scraper(self.remote, url, files)) as scraper:
            page = scraper.fetch(deadline_s=min(REQUEST_DEADLINE_S, self.deadline.remaining_s()))
        if not isinstance(page, FetchedPage) or page.status != 200:
            return describe_fetch_result(page)
        return None if parse_etcd_metrics(page.body).fsync_buckets else "the response has no WAL fsync histogram"

    def _run_query[T](self, query: HostQuery[T]) -> T:
        return require_value(run_query(self.remote, query, self.deadline.remaining_s()))


def _parse_processes(output: str) -> tuple[ProcessScan, EtcdInstallation] | None:
    scan, installation = parse_process_scan(output), parse_installation(output)
    return None if scan is None or installation is None else (scan, installation)
