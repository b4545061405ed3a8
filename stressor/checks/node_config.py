"""The preflight check. Problems are only warnings: none prevents stopping load, and several are k3s and RKE2
defaults."""

from dataclasses import replace

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding
from stressor.core import node_config as core
from stressor.core.node_config import KubeletConfig, NodeConfig, SettingSeverity

NODE_CONFIG_CHECK = "node-config"
_LEVEL_BY_SEVERITY = {
    SettingSeverity.GOOD: CheckLevel.PASS,
    SettingSeverity.NOTE: CheckLevel.PASS,
    SettingSeverity.MINOR: CheckLevel.WARN,
    SettingSeverity.SERIOUS: CheckLevel.WARN,
    SettingSeverity.UNKNOWN: CheckLevel.WARN,
}


def check_node_config(host: str, config: NodeConfig, live: KubeletConfig | None = None) -> tuple[CheckFinding, ...]:
    """Return one finding per setting. `live`, the running kubelet's configuration, takes precedence over its files."""
    if config.kubelet_count == 0 and live is None:
        return (CheckFinding(NODE_CONFIG_CHECK, host, CheckLevel.SKIP, "no kubelet runs here"),)
    effective = config if live is None else replace(config, kubelet=live)
    return tuple(_to_check_finding(host, finding) for finding in core.audit_node_config(effective))


def _to_check_finding(host: str, finding: core.SettingFinding) -> CheckFinding:
    slug = "".join(f"-{char.lower()}" if char.isupper() else char for char in finding.setting)
    slug = slug.replace(".", "-").replace("_", "-")
    if finding.severity is SettingSeverity.UNKNOWN:
        return make_unknown_finding(
            NODE_CONFIG_CHECK, host, CheckLevel.WARN, finding.reason, finding.fix, code=f"{slug}-unknown"
        )
    level = _LEVEL_BY_SEVERITY[finding.severity]
    code = f"{slug}-unsafe" if level is CheckLevel.WARN else ""
    return CheckFinding(NODE_CONFIG_CHECK, host, level, f"{finding.setting}: {finding.reason}", finding.fix, code=code)
