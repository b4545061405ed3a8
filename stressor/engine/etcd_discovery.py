from dataclasses import dataclass

from stressor.checks import etcd_metrics
from stressor.checks.etcd_metrics import NAME
from stressor.common.checks import CheckFinding, HostReading, build_script_argv
from stressor.etcd.probes.discovery import parse_etcd_servers
from stressor.etcd.probes.scripts import load_scripts
from stressor.model import Host, Inventory


@dataclass(slots=True)
class EtcdMetricsCheck:
    """The `etcd-metrics` host check, which also needs the inventory."""

    inventory: Inventory
    NAME: str = NAME

    def build_command(self, host: Host) -> tuple[str, ...]:
        """Return the discovery script, or an empty one if the inventory alone decides."""
        if etcd_metrics.is_discovery_needed(host):
            return build_script_argv(NAME, load_scripts("processes", "etcd_discovery"))
        return build_script_argv(NAME, ":")

    def evaluate_reading(self, reading: HostReading) -> tuple[CheckFinding, ...]:
        host = self.inventory.get_host(reading.host)
        return (etcd_metrics.check_etcd_metrics_url(host, self.inventory, parse_etcd_servers(reading.facts)),)
