"""The preflight check. Problems are only warnings: none prevents stopping load, and several are k3s and RKE2
defaults."""

from dataclasses import replace

from stressor.checks.base import CheckFinding, CheckLevel, make_unknown_finding
from stressor.core import node_config as core
from stressor.core.node_config import Kubelet, NodeConfig, Severity

NAME = "node-config"
_LEVELS = {
    Severity.GOOD: CheckLevel.PASS,
    Severity.NOTE: CheckLevel.PASS,
    Severity.MINOR: CheckLevel.WARN,
    Severity.SERIOUS: CheckLevel.WARN,
    Severity.UNKNOWN: CheckLevel.WARN,
}


def judge(host: str, config: NodeConfig, live: Kubelet | None = None) -> tuple[CheckFinding, ...]:
    """Return one finding per setting. `live`, the running kubelet's configuration, takes precedence over its files."""
    if config.kubelets == 0 and live is None:
        return (CheckFinding(NAME, host, CheckLevel.SKIP, "no kubelet runs here"),)
    known = config if live is None else replace(config, kubelet=live)
    return tuple(_finding(host, finding) for finding in core.judge(known))


def _finding(host: str, finding: core.Finding) -> CheckFinding:
    slug = "".join(f"-{char.lower()}" if char.isupper() else char for char in finding.setting)
    slug = slug.replace(".", "-").replace("_", "-")
    if finding.severity is Severity.UNKNOWN:
        return make_unknown_finding(NAME, host, CheckLevel.WARN, finding.reason, finding.fix, code=f"{slug}-unknown")
    level = _LEVELS[finding.severity]
    code = f"{slug}-unsafe" if level is CheckLevel.WARN else ""
    return CheckFinding(NAME, host, level, f"{finding.setting}: {finding.reason}", finding.fix, code=code)
