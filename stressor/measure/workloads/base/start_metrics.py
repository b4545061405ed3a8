"""The metrics of pod starts that several kinds measure, or that regression detection divides by each other."""

from stressor.measure.workloads.base.metric import CPU_RATIO, HIGHER, TIME, Evidence, Metric, MetricType

START_TIME = Metric("startup_mean_s", HIGHER, TIME, "start time", decides=True)
KUBELET_CPU = Metric("kubelet_cpu_per_start_s", HIGHER, TIME, "kubelet's CPU time", decides=True)
RUNTIME_CPU = Metric("runtime_cpu_per_start_s", HIGHER, TIME, "runtime's CPU time", decides=True)

_RATIO_SOURCE = "two measurements of the fill"
START_TIME_RATIO = Metric(
    "startup_to_runtime_cpu_ratio",
    HIGHER,
    MetricType(Evidence.TIME, 0.07),
    "start time over runtime's CPU time",
    decides=True,
    ratio_of=(START_TIME, RUNTIME_CPU),
    ratio_source=_RATIO_SOURCE,
)
KUBELET_CPU_RATIO = Metric(
    "kubelet_to_runtime_cpu_ratio",
    HIGHER,
    CPU_RATIO,
    "kubelet's over runtime's CPU time",
    decides=True,
    ratio_of=(KUBELET_CPU, RUNTIME_CPU),
    ratio_source=_RATIO_SOURCE,
)
