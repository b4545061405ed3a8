"""Check that every etcd on a control-plane host, etcd host or bystander has a metrics URL, and limits that fit it.

The `etcd-baseline` check tests whether the URL responds.
"""

import re
from collections.abc import Iterator, Sequence

from stressor.base.common.checks import Check, CheckFinding
from stressor.base.common.metrics_url import is_tls_url
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.engine.controller.election_timeout import get_discovered_timeout_s, resolve_member_timeout_s
from stressor.engine.controller.etcd_coverage import (
    EtcdProcess,
    find_coverage_gap,
    is_assumed_member,
    is_watched,
    suggest_variables,
)
from stressor.safety.discovery.model import EtcdStatus, HostDiscovery
from stressor.safety.guard.protocol import format_etcd_source

NAME = "etcd-metrics"
_CHECK = Check(NAME)
_REACHABLE_LISTENER = re.compile(r"http://(?:127\.0\.0\.1|localhost|0\.0\.0\.0|\[::\]):(\d{1,5})/?")
_ENABLE_METRICS = "add http://127.0.0.1:2381 to etcd's --listen-metrics-urls (kubespray: etcd_metrics_port: 2381)"


def is_discovery_needed(host: Host, inventory: Inventory) -> bool:
    """Return whether the result depends on the processes that run on `host`.

    In workers-only mode every worker is searched, because a control-plane node without its labels looks like one.
    """
    may_run_etcd = inventory.workers_only or host.roles & {Role.CONTROL_PLANE, Role.ETCD, Role.BYSTANDER}
    return not is_watched(host) and bool(may_run_etcd or host.etcd_metrics_url)


def check_etcd_metrics_url(
    host: Host, inventory: Inventory, processes: Sequence[EtcdProcess] | None, discovery_problem: str = ""
) -> CheckFinding:
    """Return the finding for one host. `processes` is None if they could not be listed."""
    if is_watched(host):
        origin = " (discovered)" if "etcd_metrics_url" in host.discovered_fields else ""
        return _CHECK.ok(f"metrics URL {host.etcd_metrics_url}{origin}", host.name)
    if not is_discovery_needed(host, inventory):
        return _CHECK.skip("not a control-plane, etcd or bystander host", host.name)
    gap = find_coverage_gap(host, inventory)
    # An etcd in a pod's network on one of this cluster's nodes is a workload, not its datastore.
    servers = [p for p in processes or () if p.in_host_network or Role.BYSTANDER in host.roles]
    if servers:
        server = min(servers, key=lambda process: not process.in_host_network)
        text = gap or _describe_unexpected_etcd(host, server)
        text += f"; discovery failed: {discovery_problem}" if discovery_problem else ""
        return _CHECK.fail(text, _suggest_discovered_variables(host, server), host.name, code="etcd-not-monitored")
    if gap is not None:
        text = gap if processes is None else f"{gap}; no etcd process runs there now"
        return _CHECK.fail(text, suggest_variables(host), host.name, code="etcd-metrics-url-missing")
    if processes is None:
        reason = "whether an etcd runs there: not all processes are visible"
        return _CHECK.fail_unknown(
            reason, "log in as root, or set ansible_become", host.name, code="etcd-processes-unknown"
        )
    if is_assumed_member(host, inventory):
        text = "no etcd runs there, and the inventory names no member of this cluster's etcd"
        remedy = "list external etcd hosts in the group etcd, or set stressor_etcd_none"
        return _CHECK.warn(text, remedy, host.name, code="etcd-members-not-listed")
    suffix = f": {host.no_etcd_reason}" if host.no_etcd_reason else ""
    return _CHECK.ok(f"no etcd runs there{suffix}", host.name)


def _describe_unexpected_etcd(host: Host, server: EtcdProcess) -> str:
    if host.no_etcd_reason is not None:
        return f"stressor_etcd_none is set, but etcd runs there (pid {server.pid})"
    return f"etcd runs there (pid {server.pid}), but the host has no etcd_metrics_url"


def _suggest_discovered_variables(host: Host, server: EtcdProcess) -> str:
    """Return the inventory variables for `server`, and what must change before they work."""
    if is_tls_url(host.etcd_metrics_url):
        return suggest_variables(host)
    ports = [match[1] for url in server.metrics_urls if (match := _REACHABLE_LISTENER.fullmatch(url))]
    steps = []
    if not server.in_host_network:
        steps.append("this etcd runs in a pod network: publish its metrics on 127.0.0.1:2381")
        ports = []
    elif not ports:
        listeners = ", ".join(server.metrics_urls)
        status = f"etcd serves metrics on {listeners}" if listeners else "no metrics listener found"
        steps.append(f"{status}: {_ENABLE_METRICS}")
    if host.no_etcd_reason is not None:
        steps.append("remove stressor_etcd_none")
    variables = f"set etcd_metrics_url: http://127.0.0.1:{ports[0] if ports else 2381}/metrics"
    if server.in_host_network and server.data_dir.startswith("/"):
        variables += f" and etcd_data_dir: {server.data_dir}"
    return "; ".join((*steps, variables))


def check_etcd_limits(host: Host, discovery: HostDiscovery | None, setting_s: float) -> Iterator[CheckFinding]:
    """Yield nothing if the limits fit the member. `setting_s` is the `election_timeout` setting."""
    if is_watched(host):
        yield from _check_election_timeout(host, discovery, setting_s)
        if format_etcd_source(host) is None:
            text = "the guard cannot enforce etcd_fsync: a certificate path is too long or has special characters"
            remedy = "link the files to plain paths, and set stressor_etcd_ca_file, _cert_file and _key_file"
            yield _CHECK.warn(text, remedy, host.name, code="etcd-certificate-path-unusable")
    elif discovery is not None and discovery.etcd is EtcdStatus.RUNNING and host.roles == {Role.WORKER}:
        text = "an etcd runs on this worker, and no gate reads it"
        remedy = f"to watch it, set etcd_metrics_url: {discovery.metrics_url or 'URL'}"
        yield _CHECK.warn(text, remedy, host.name, code="worker-etcd-not-watched")


def _check_election_timeout(host: Host, discovery: HostDiscovery | None, setting_s: float) -> Iterator[CheckFinding]:
    used_s = resolve_member_timeout_s(host, setting_s)
    actual_s = (None if discovery is None else discovery.election_timeout_s) or get_discovered_timeout_s(host)
    is_declared = host.election_timeout_s is not None and get_discovered_timeout_s(host) is None
    if actual_s is None:
        if used_s < setting_s and not is_declared:
            text = f"the election timeout is unknown, so the limits use {used_s:g} s and not {setting_s:g} s"
            remedy = f"if it is {setting_s:g} s, set stressor_election_timeout: {setting_s:g}s for this host"
            yield _CHECK.warn(text, remedy, host.name, code="election-timeout-unknown")
        return
    text = f"etcd's election timeout is {actual_s:g} s; the limits use {used_s:g} s"
    if actual_s > used_s:
        setting = "stressor_election_timeout" if is_declared else "election_timeout"
        where = "for this host" if is_declared else f"in stressor.yaml, or pass --election-timeout {actual_s:g}"
        remedy = f"to loosen them, set {setting}: {actual_s:g}s {where}"
        yield _CHECK.warn(text, remedy, host.name, code="election-timeout-longer")
    elif actual_s < used_s:
        remedy = "remove stressor_election_timeout: etcd can lose its leader before a gate fires"
        yield _CHECK.warn(text, remedy, host.name, code="election-timeout-shorter")
    elif used_s < setting_s:
        yield _CHECK.ok(f"{text}, not {setting_s:g} s", host.name)
