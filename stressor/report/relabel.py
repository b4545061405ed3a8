from enum import StrEnum
from typing import assert_never

from stressor.core.relabel import DROP_POD_LEVEL_RULE, RelabelRule

_PROMETHEUS_HEADER = """\
# Add to prometheus.yml, after the existing rules of the scrape config for
# /metrics/cadvisor. To check: promtool check config prometheus.yml
metric_relabel_configs:
"""
_SERVICE_MONITOR_HEADER = """\
# Add to the kubelet ServiceMonitor, after the existing rules of the endpoint
# /metrics/cadvisor. In the values of the kube-prometheus-stack chart this is
# kubelet.serviceMonitor.cAdvisorMetricRelabelings, and your list replaces the
# chart's. The chart's rules drop series without a pod, including the pressure
# of nodes and slices: see "[id, pod]" there.
metricRelabelings:
"""
_REMOTE_WRITE_HEADER = """\
# OpenShift's built-in monitoring rejects relabeling rules for kubelets:
#   failed to parse data at key "config.yaml": ... unknown field "kubelet"
# So its Prometheus stores every series: plan for them (stressor psi estimate).
#
# Only remote write can be filtered. Add the rule to your remoteWrite in
# config.yaml of the ConfigMap cluster-monitoring-config, in the namespace
# openshift-monitoring:
prometheusK8s:
  remoteWrite:
    - url: https://example.com/api/v1/write
      writeRelabelConfigs:
"""


class ScrapeSetup(StrEnum):
    """How the kubelet scrape is configured."""

    PROMETHEUS = "prometheus"
    SERVICE_MONITOR = "servicemonitor"
    OPENSHIFT = "openshift"


def render_relabel_snippet(setup: ScrapeSetup) -> str:
    """Render the rule as YAML to paste, with comments on where it belongs."""
    match setup:
        case ScrapeSetup.PROMETHEUS:
            return _PROMETHEUS_HEADER + _format_rule(DROP_POD_LEVEL_RULE, "source_labels", 2)
        case ScrapeSetup.SERVICE_MONITOR:
            return _SERVICE_MONITOR_HEADER + _format_rule(DROP_POD_LEVEL_RULE, "sourceLabels", 2)
        case ScrapeSetup.OPENSHIFT:
            return _REMOTE_WRITE_HEADER + _format_rule(DROP_POD_LEVEL_RULE, "sourceLabels", 8)
        case _:
            assert_never(setup)


def _format_rule(rule: RelabelRule, labels_key: str, indent: int) -> str:
    padding = " " * indent
    return (
        f"{padding}- {labels_key}: [{', '.join(rule.labels)}]\n"
        f"{padding}  regex: '{rule.regex}'\n"
        f"{padding}  action: {rule.action}\n"
    )
