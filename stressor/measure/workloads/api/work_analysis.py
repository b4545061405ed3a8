"""Add to an API phase what the API servers and etcd allocated for each request."""

from dataclasses import replace

from stressor.base.common.results import Measurement, PhaseResult
from stressor.measure.workloads.api import rates
from stressor.measure.workloads.base import process_costs
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence
from stressor.measure.workloads.base.metric import ALLOCATION, HIGHER, MEMORY, Metric
from stressor.measure.workloads.base.process_counters import Program
from stressor.measure.workloads.base.work_counts import (
    ALLOCATED_BYTES,
    FSYNC_TIME_S,
    FSYNCS,
    SERVED_REQUESTS,
    WORK_SOURCE,
    MissingWork,
    Work,
    measure_work,
)

_MANAGED = MissingWork("the provider runs the API servers and etcd", "", is_planned=False)
SERVER_ALLOCATION = Metric(
    "apiserver_allocated_per_request_bytes",
    HIGHER,
    ALLOCATION,
    "API servers' allocation",
    decides=True,
    profiled="kube-apiserver",
)
ETCD_ALLOCATION = Metric("etcd_allocated_per_request_bytes", HIGHER, ALLOCATION, "etcd's allocation", decides=True)
SERVER_MEMORY = Metric("apiserver_memory_bytes", HIGHER, MEMORY)
METRICS = (SERVER_ALLOCATION, ETCD_ALLOCATION, SERVER_MEMORY)


def add_counts(result: PhaseResult, phase: PhaseEvidence, step: StepEvidence) -> PhaseResult:
    servers = _MANAGED if phase.workers_only else measure_work(step, Program.API_SERVER)
    etcd = _MANAGED if phase.workers_only else measure_work(step, Program.ETCD)
    measurements = []
    names_by_reason: dict[MissingWork, list[str]] = {}
    for name, work in ((SERVER_ALLOCATION.name, servers), (ETCD_ALLOCATION.name, etcd)):
        count = _divide_allocation(step, work, servers)
        if isinstance(count, MissingWork):
            measurements.append(count.build_measurement(name))
            names_by_reason.setdefault(count, []).append(name)
        else:
            measurements.append(Measurement(name, count, WORK_SOURCE))
    if not phase.workers_only:
        memory_bytes = process_costs.measure_process_cost(step, Program.API_SERVER).memory_bytes
        measurements.append(Measurement(SERVER_MEMORY.name, memory_bytes, process_costs.COUNTERS_SOURCE))
    if isinstance(etcd, Work) and etcd.rates_per_s[FSYNCS]:
        mean_s = etcd.rates_per_s[FSYNC_TIME_S] / etcd.rates_per_s[FSYNCS]
        measurements.append(Measurement("etcd_fsync_mean_s", mean_s, WORK_SOURCE))
    findings = [missing.build_finding(names) for missing, names in names_by_reason.items()]
    return process_costs.add_findings(replace(result, measurements=(*measurements, *result.measurements)), findings)


def _divide_allocation(
    step: StepEvidence, work: Work | MissingWork, servers: Work | MissingWork
) -> float | MissingWork:
    """Divide by the requests of all clients, because the servers allocate for all of them."""
    if isinstance(work, MissingWork):
        return work
    if isinstance(servers, MissingWork):
        return servers
    # At a lower rate, each request has a larger share of the idle work, so the figure would not be comparable.
    if rates.compute_sent_ratio(step) < rates.MIN_SENT_RATIO or not servers.rates_per_s[SERVED_REQUESTS]:
        return MissingWork("the load did not reach its rate", "lower `requests_per_s`")
    return work.rates_per_s[ALLOCATED_BYTES] / servers.rates_per_s[SERVED_REQUESTS]
