from enum import StrEnum
from typing import assert_never

from stressor.core.relabel import DROP_AROUND, Rule

_PROMETHEUS = """\
# Add to prometheus.yml, after the existing rules of the scrape config for
# /metrics/cadvisor. To check: promtool check config prometheus.yml
metric_relabel_configs:
"""
_SERVICE_MONITOR = """\
# Add to the kubelet ServiceMonitor, after the existing rules of the endpoint
# /metrics/cadvisor. In the values of the kube-prometheus-stack chart this is
# kubelet.serviceMonitor.cAdvisorMetricRelabelings, and your list replaces the
# chart's. The chart's rules drop series without a pod, including the pressure
# of nodes and slices: see "[id, pod]" there.
metricRelabelings:
"""
_OPENSHIFT = """\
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


class Setup(StrEnum):
    """How the kubelet scrape is configured."""

    PROMETHEUS = "prometheus"
    SERVICE_MONITOR = "servicemonitor"
    OPENSHIFT = "openshift"


def relabelling(setup: Setup) -> str:
    """Render the rule as YAML to paste, with comments on where it belongs."""
    match setup:
        case Setup.PROMETHEUS:
            return _PROMETHEUS + _rule(DROP_AROUND, "source_labels", 2)
        case Setup.SERVICE_MONITOR:
            return _SERVICE_MONITOR + _rule(DROP_AROUND, "sourceLabels", 2)
        case Setup.OPENSHIFT:
            return _OPENSHIFT + _rule(DROP_AROUND, "sourceLabels", 8)
        case _:
            assert_never(setup)


def _rule(rule: Rule, labels: str, indent: int) -> str:
    room = " " * indent
    return (
        f"{room}- {labels}: [{', '.join(rule.labels)}]\n{room}  regex: '{rule.regex}'\n{room}  action: {rule.action}\n"
    )
