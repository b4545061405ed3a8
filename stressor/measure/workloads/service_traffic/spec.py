"""The pods of the `service_traffic` load, and what they print."""

import math
from collections import defaultdict

from stressor.access.kube.job import MIB, NEIGHBOURS, PEER, SERVICE, SERVICE_NAME, SERVICE_PORT, LoadRequirements
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.measure.workloads.base.spec import Params
from stressor.measure.workloads.base.tool_output import describe_exit_code, get_json_number, iter_json_objects
from stressor.measure.workloads.service_traffic.script import TRAFFIC_SCRIPT

KIND = "service_traffic"
LOOKUPS_PER_S, SLOW_LOOKUP_MS = 10, 100
"""ClusterLoader2's rate for each pod, which the script has built in, and its limit for the p99."""
GRACE_S = 20
"""For a new pod's routes and the Service's rules. OpenShift warns if kube-proxy takes over 10 s."""
MIN_DURATION_S = 30.0
"""A shorter check could end before its grace period does."""
STARTED = "started_unix_s"
_COUNTERS = ("sent", "failed", "unreachable", "slow", "starved")


def get_requirements(params: Params) -> LoadRequirements:
    return LoadRequirements(
        cpu_limit_cores=0.5,
        cpu_request_cores=0.01,
        memory_limit_bytes=64 * MIB,
        memory_request_bytes=8 * MIB,
        has_service=True,
    )


def build_command(params: Params, duration_s: float) -> tuple[str, ...]:
    """busybox's shell can sleep without starting a process."""
    numbers = map(str, (math.ceil(duration_s), GRACE_S, SLOW_LOOKUP_MS, SERVICE_PORT))
    return ("busybox", "sh", "-c", TRAFFIC_SCRIPT, KIND, *numbers, SERVICE_NAME, SERVICE, PEER, NEIGHBOURS)


def parse_result(text: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """PASS means that the checks ran to their end. The metrics are CHECK_COUNTER_count, such as `dns_failed_count`.

    The checks are `dns`, `service`, and `pod_N` for the pod on the part's node at position N.
    """
    metrics = defaultdict[str, float](float)
    for totals in iter_json_objects(text):
        if (started_unix_s := get_json_number(totals, STARTED)) is not None:
            metrics[STARTED] = started_unix_s
        for counter in _COUNTERS:
            if (count := get_json_number(totals, counter)) is not None:
                metrics[f"{totals.get('check')}_{counter}_count"] += count
    problems = describe_exit_code("the traffic script", exit_code, {})
    if not problems and not metrics.keys() >= {STARTED, "dns_sent_count", "service_sent_count"}:
        problems = ("its output is incomplete",)
    if problems:
        return LoadResult(node, Verdict.UNKNOWN, problems=problems)
    return LoadResult(node, Verdict.PASS, dict(metrics))
