"""The metrics of pod starts that several kinds measure, or that regression detection divides by each other."""

from stressor.measure.workloads.base.metric import HIGHER, TIME, Evidence, Metric, MetricType

START_TIME = Metric("startup_mean_s", HIGHER, TIME, "start time", decides=True)
KUBELET_CPU = Metric("kubelet_cpu_per_start_s", HIGHER, TIME, "kubelet's CPU time", decides=True)
RUNTIME_CPU = Metric("runtime_cpu_per_start_s", HIGHER, TIME, "runtime's CPU time", decides=True)

_TIME_RATIO, _SHARE_RATIO = MetricType(Evidence.TIME, 0.07), MetricType(Evidence.SHARE, 0.07)
START_TIME_RATIO = Metric(
    "startup_to_runtime_cpu_ratio", HIGHER, _TIME_RATIO, "start time over runtime's CPU time", decides=True
)
KUBELET_CPU_RATIO = Metric(
    "kubelet_to_runtime_cpu_ratio", HIGHER, _SHARE_RATIO, "kubelet's over runtime's CPU time", decides=True
)
RATIO_NUMERATORS = {START_TIME_RATIO.name: START_TIME.name, KUBELET_CPU_RATIO.name: KUBELET_CPU.name}
"""Each of these ratios divides a measurement by RUNTIME_CPU, which a slow machine raises about as much."""
