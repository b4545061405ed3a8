"""Evaluate the output of playbooks/host-audit.yml, which runs the host checks through Ansible."""

from stressor.access.playbooks import read_playbook_results
from stressor.access.ssh.base import Completed, Unreachable
from stressor.base.common.checks import CheckFinding
from stressor.base.model.hosts import Transport
from stressor.load.preflight.checks.host_audit import evaluate_audit_outputs
from stressor.load.preflight.checks.ssh import SshdDemand
from stressor.load.preflight.host_collector import CONCURRENT_HANDSHAKES, CONCURRENT_SESSIONS
from stressor.load.preflight.render import PreflightResult
from stressor.safety.etcd.recover.ansible import parse_playbook_outcomes
from stressor.safety.kubelet.collector import NodeConfigCheck

EXTRA_CHECKS = (NodeConfigCheck(),)
_SSHD_DEMAND = SshdDemand(CONCURRENT_HANDSHAKES, CONCURRENT_SESSIONS[Transport.PARAMIKO])


def evaluate_playbook_output(path: str) -> PreflightResult:
    """Evaluate the output at `path` (-: stdin). Raises ConfigError."""
    outputs = read_playbook_results(path, parse_playbook_outcomes)
    findings = list[CheckFinding]()
    for host, outcomes in outputs.items():
        texts = {name: o.stdout.decode("utf-8", "replace") for name, o in outcomes.items() if isinstance(o, Completed)}
        errors = dict.fromkeys(outcome.detail for outcome in outcomes.values() if isinstance(outcome, Unreachable))
        findings += evaluate_audit_outputs(host, texts, "; ".join(errors)[:200], _SSHD_DEMAND, EXTRA_CHECKS)
    return PreflightResult("", tuple(outputs), tuple(findings), took_s=0.0)
