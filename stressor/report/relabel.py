"""The relabelling rule as each sort of Prometheus set-up wants it: YAML, with comments on where it
belongs."""

from enum import StrEnum
from typing import assert_never

from stressor.core.relabel import DROP_AROUND, Rule

_PROMETHEUS = """\
# In prometheus.yml, the scrape config whose path is /metrics/cadvisor, after
# the rules that it has. To check: promtool check config prometheus.yml
metric_relabel_configs:
"""
_SERVICE_MONITOR = """\
# In the ServiceMonitor of the kubelets, the endpoint whose path is
# /metrics/cadvisor; after the rules that it has. In values of the chart
# kube-prometheus-stack: kubelet.serviceMonitor.cAdvisorMetricRelabelings,
# where a list of yours replaces the chart's. The chart's own rules drop what
# has no pod, and so the pressure of nodes and slices: see "[id, pod]" there.
metricRelabelings:
"""
_OPENSHIFT = """\
# OpenShift's own monitoring takes no such rule for its kubelets. Its webhook:
#   failed to parse data at key "config.yaml": ... unknown field "kubelet"
# So its Prometheus stores every series: plan for them (stressor psi estimate).
#
# Only what it sends elsewhere can be thinned out. In config.yaml of the
# ConfigMap cluster-monitoring-config, namespace openshift-monitoring, add the
# rule to the remoteWrite that you have:
prometheusK8s:
  remoteWrite:
    - url: https://example.com/api/v1/write
      writeRelabelConfigs:
"""


class Setup(StrEnum):
    """Who configures the scrape."""

    PROMETHEUS = "prometheus"
    SERVICE_MONITOR = "servicemonitor"
    OPENSHIFT = "openshift"


def relabelling(setup: Setup) -> str:
    """A piece of YAML to paste, ending in a newline."""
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
