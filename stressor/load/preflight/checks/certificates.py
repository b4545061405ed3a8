"""Check that no certificate of an API server or of etcd is about to expire. It only warns."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

from stressor.base.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.base.common.host_scripts import load_scripts
from stressor.base.common.text import format_name_list
from stressor.base.model.hosts import Host, Role
from stressor.safety.cluster.api_checks import ReadyzResult
from stressor.safety.etcd.model.readings import Certificate
from stressor.safety.etcd.probes.host import parse_certificates

NAME = "certificates"
_CHECK = Check(NAME)
_DAY_S = 86400
MIN_REMAINING_S = 7 * _DAY_S
"""The warning threshold of kubernetes-mixin's alerts on certificates."""
OVERDUE_SHARE = 0.1
"""OpenShift renews a certificate by itself with a fifth of its lifetime left, and some last only 12 hours."""
_MAX_NAMES = 3
_RENEW_REMEDY = (
    "renew them, one host at a time. kubeadm: `kubeadm certs renew all`, then restart the control plane's pods."
    " k3s and RKE2: restart the server"
)
_OPENSHIFT_REMEDY = "run `oc get clusteroperators kube-apiserver etcd`: these operators should have renewed them"


@dataclass(slots=True)
class CertificateCollector:
    """The host's part of the check. It has no findings: `check_certificates` evaluates all hosts together.

    `files` is by host, and so is `unread`, which has a file that exists but gave no certificate.
    """

    files: dict[str, list[Certificate]] = field(default_factory=dict)
    unread: dict[str, str] = field(default_factory=dict)
    is_openshift: bool = False
    NAME: str = NAME

    def build_command(self, host: Host) -> tuple[str, ...]:
        programs = []
        if Role.CONTROL_PLANE in host.roles:
            programs.append("kube-apiserver")
        if Role.ETCD in host.roles or (host.etcd_metrics_url and Role.BYSTANDER not in host.roles):
            programs.append("etcd")
        return build_script_argv(NAME, load_scripts("stressor.load.preflight.checks", "certificates"), *programs)

    def evaluate_reading(self, reading: HostReading) -> tuple[CheckFinding, ...]:
        if reading.facts.get_last("openshift"):
            self.is_openshift = True
        certificates: list[Certificate] = []
        for number, path in enumerate(reading.facts.get_all("path"), 1):
            pem = "\n".join(reading.facts.get_all(f"pem:{number}"))
            if chain := parse_certificates(path, pem):
                # The first is the server's own. A bundle may keep authorities that are no longer used.
                certificates.append(chain[0])
            else:
                self.unread[reading.host] = path
        self.files[reading.host] = certificates
        return ()


def check_certificates(
    collector: CertificateCollector, probes: Sequence[ReadyzResult], now_unix_s: float
) -> tuple[CheckFinding, ...]:
    """Evaluate each host's files, and what its API server presented: a renewed file may not have been loaded."""
    by_host = {host: list(certificates) for host, certificates in sorted(collector.files.items()) if certificates}
    for probe in probes:
        if probe.certificate is not None:
            begins_s, ends_s = probe.certificate.not_before_unix_s, probe.certificate.not_after_unix_s
            served = Certificate("the API server's serving certificate", begins_s, ends_s)
            by_host.setdefault(probe.host, []).append(served)
    if not by_host:
        reason = "no certificate of an API server or of etcd could be read"
        remedy = "fix what `stressor preflight --only api` reports"
        return (_CHECK.warn_unknown(reason, remedy, code="server-certificate-unknown"),)
    findings = []
    for host, certificates in by_host.items():
        findings.append(_check_host(host, certificates, now_unix_s, is_openshift=collector.is_openshift))
    for host, path in sorted(collector.unread.items()):
        remedy = f"run `openssl x509 -noout -enddate -in {path}` on the host"
        findings.append(_CHECK.warn_unknown(f"the expiry of {path}", remedy, host, code="server-certificate-unknown"))
    return tuple(findings)


def _check_host(
    host: str, certificates: Sequence[Certificate], now_unix_s: float, *, is_openshift: bool
) -> CheckFinding:
    expiring = []
    for certificate in sorted(certificates, key=lambda item: item.ends_unix_s):
        limit_s: float = MIN_REMAINING_S
        if is_openshift:
            limit_s = min(limit_s, OVERDUE_SHARE * (certificate.ends_unix_s - certificate.begins_unix_s))
        if certificate.ends_unix_s - now_unix_s < limit_s:
            expiring.append(certificate)
    if not expiring:
        return _CHECK.ok(f"none of the {len(certificates)} that were read is about to expire", host)
    ends_s = expiring[0].ends_unix_s
    remaining = f"in {(ends_s - now_unix_s) / _DAY_S:.1f} days" if ends_s > now_unix_s else "in the past"
    names = format_name_list(dict.fromkeys(certificate.where for certificate in expiring), _MAX_NAMES)
    expiry = f"{datetime.fromtimestamp(ends_s, UTC):%Y-%m-%d %H:%M} UTC"
    text = f"{names}: expiry on {expiry}, {remaining} (limit {MIN_REMAINING_S // _DAY_S} days)"
    remedy = _OPENSHIFT_REMEDY if is_openshift else _RENEW_REMEDY
    return _CHECK.warn(text, remedy, host, code="server-certificate-expiring")
