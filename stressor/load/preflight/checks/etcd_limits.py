"""Report how discovery affects the limits of one host's etcd. The findings belong to the `etcd-metrics` check."""

from collections.abc import Iterator

from stressor.base.common.checks import Check, CheckFinding
from stressor.base.model.hosts import Host, Role
from stressor.engine.controller.election_timeout import get_discovered_timeout_s, resolve_member_timeout_s
from stressor.engine.controller.etcd_coverage import is_watched
from stressor.load.preflight.checks.etcd_metrics import NAME
from stressor.safety.discovery.model import EtcdStatus, HostDiscovery
from stressor.safety.guard.protocol import format_etcd_source

_CHECK = Check(NAME)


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
