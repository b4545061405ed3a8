"""The preflight check. Problems are only warnings: none prevents stopping load, and several are k3s and RKE2
defaults."""

from dataclasses import replace

from stressor.checks.base import Finding, Level, unknown
from stressor.core import node_config as core
from stressor.core.node_config import Kubelet, NodeConfig, Severity

NAME = "node-config"
_LEVELS = {
    Severity.GOOD: Level.PASS,
    Severity.NOTE: Level.PASS,
    Severity.MINOR: Level.WARN,
    Severity.SERIOUS: Level.WARN,
    Severity.UNKNOWN: Level.WARN,
}


def judge(host: str, config: NodeConfig, live: Kubelet | None = None) -> tuple[Finding, ...]:
    """Return one finding per setting. `live`, the running kubelet's configuration, takes precedence over its files."""
    if config.kubelets == 0 and live is None:
        return (Finding(NAME, host, Level.SKIP, "no kubelet runs here"),)
    known = config if live is None else replace(config, kubelet=live)
    return tuple(_finding(host, finding) for finding in core.judge(known))


def _finding(host: str, finding: core.Finding) -> Finding:
    slug = "".join(f"-{char.lower()}" if char.isupper() else char for char in finding.setting)
    slug = slug.replace(".", "-").replace("_", "-")
    if finding.severity is Severity.UNKNOWN:
        return unknown(NAME, host, Level.WARN, finding.reason, finding.fix, code=f"{slug}-unknown")
    level = _LEVELS[finding.severity]
    code = f"{slug}-unsafe" if level is Level.WARN else ""
    return Finding(NAME, host, level, f"{finding.setting}: {finding.reason}", finding.fix, code=code)
