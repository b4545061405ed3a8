"""Check a plan for `stressor plan`, offline and optionally against the API, and save it."""

import math
import os
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from pathlib import Path

from stressor.access.kube import scheduling
from stressor.access.kube.model import Kube, NodeFacts
from stressor.access.kube.scheduling import SCHEDULING_CHECK
from stressor.access.state.known_clusters import read_stored_uid
from stressor.access.state.lifeline import compute_access_digest, get_lifeline_path, get_state_dir, read_lifeline
from stressor.access.state.protection import describe_protection
from stressor.base.common.checks import Check, CheckFinding, CheckLevel
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError, KubeError
from stressor.base.model.hosts import Host, Inventory
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller import schedule
from stressor.engine.controller.etcd_coverage import list_coverage_gaps
from stressor.load.plan.drift import PlannedCluster
from stressor.load.plan.excluded_nodes import list_unused_workers
from stressor.load.plan.fitting import NOTHING_TO_MEASURE, NOTHING_TO_MEASURE_CODE, FittedSuite, fit_offline
from stressor.load.plan.level_checks import list_placement_changes
from stressor.load.plan.plan_file import PlanFile, write_plan
from stressor.load.plan.render import PlanPreview
from stressor.load.plan.service import (
    API_DEADLINE_S,
    PlanSource,
    detect_used_node_drift,
    fetch_cluster_state,
    has_soak_phase,
    list_pod_placements,
    list_storage_kinds,
)
from stressor.load.plan.suites import format_phase_file_argument, list_builtin_suites
from stressor.load.plan.usual_duration import build_plan_for_estimate
from stressor.load.plan.verdict_warnings import list_warning_changes
from stressor.measure.registry import TRAITS_BY_KIND, get_workload, list_unmet_requirements
from stressor.measure.soak.parts import list_node_changes, list_timing_changes
from stressor.safety.cluster import checks
from stressor.safety.cluster.checks import check_nodes, to_cluster_node
from stressor.safety.storage import isolation

CLUSTER_CHECK = "cluster"
_CLUSTER = Check(CLUSTER_CHECK)


def preview_plan(
    source: PlanSource,
    options: RunOptions,
    *,
    fit_to_cluster: Callable[[PlanSource, RunOptions], FittedSuite] | None,
    out: Path | None,
    force: bool,
) -> PlanPreview:
    """Check the plan and, unless a run would be refused, save it to `out`. Raises ConfigError.

    Without `fit_to_cluster`, no host or API is contacted.
    """
    fitted = (fit_to_cluster or fit_offline)(source, options)
    source = fitted.source
    findings, cluster = _check_against_server(source) if fit_to_cluster else ((), source.planned_cluster)
    findings = (*findings, *fitted.failures)
    errors = _find_errors(source, cluster) if source.plan.steps else {NOTHING_TO_MEASURE: NOTHING_TO_MEASURE_CODE}
    if cluster is not None:  # Otherwise a finding already says that the API is unreachable.
        errors |= dict.fromkeys(fitted.problems, "level-unresolved")
    preview = PlanPreview(
        plan=source.plan,
        inventory=source.inventory,
        source=source.path,
        errors=tuple(errors),
        storage=isolation.touches_storage(source.suite, list_storage_kinds()),
        options=replace(options, phasefile=format_phase_file_argument(Path(source.path))),
        findings=findings,
        cluster=cluster,
        has_follow_up=source.has_follow_up and out is None,
        plan_for_estimate=build_plan_for_estimate(source, has_follow_up=out is None),
        notes=(*source.notes, *fitted.notes),
        error_code=next(iter(errors.values()), None),
        needs_drill=_has_undrilled_host(source),
        phase_gates=tuple(gate for phase in source.suite.phases for gate in phase.gates),
        phases=source.planned_phases,
        usable=source.inputs.usable,
    )
    if preview.options.phasefile in list_builtin_suites():
        preview = _add_advised_options(preview)
    if out is None or preview.is_refused:
        return preview
    write_plan(out, build_plan_file(source, cluster), force=force)
    return replace(preview, written_to=str(out))


def _add_advised_options(preview: PlanPreview) -> PlanPreview:
    """Keep the fixes for a refusal apart from the advice of warnings, which the operator may ignore."""
    required = preview.options.add_changes(list_placement_changes(preview.phases, preview.usable))
    required = required.add_changes(list_timing_changes(preview.plan))
    required = required.add_settings(_list_settings(preview.findings, CheckLevel.FAIL))
    optional = required.add_changes(list_warning_changes(preview.phases, preview.usable, preview.plan))
    optional = optional.add_changes(list_node_changes(preview.plan.steps))
    optional = optional.add_settings(_list_settings(preview.findings, CheckLevel.WARN))
    return replace(
        preview,
        required_options=required if required != preview.options else None,
        optional_options=optional if optional != required else None,
    )


def _list_settings(findings: Iterable[CheckFinding], level: CheckLevel) -> Iterator[str]:
    for finding in findings:
        if finding.level is level:
            yield from finding.settings


def _has_undrilled_host(source: PlanSource) -> bool:
    """Return whether a used host lacks a drill with its current SSH settings. Only preflight evaluates its age."""
    inventory = source.inventory
    unused = list_unused_workers(inventory, source.plan, source.suite)
    hosts = [host for host in inventory.hosts if host.name not in unused]
    try:
        drills = read_lifeline(get_lifeline_path(get_state_dir(os.environ), inventory.cluster)).drills
    except ConfigError:
        return True
    drilled = {(drill.host, drill.access) for drill in drills}
    return any((host.name, compute_access_digest(host)) not in drilled for host in hosts)


def _find_errors(source: PlanSource, cluster: PlannedCluster | None) -> dict[str, str]:
    """Map the message of each reason to refuse a run to its code."""
    plan, suite, inventory = source.plan, source.suite, source.inventory
    needs_bystanders = isolation.touches_storage(suite, list_storage_kinds()) or has_soak_phase(suite)
    errors_by_code: dict[str, Iterable[object]] = {
        "cluster-protected": describe_protection(inventory.cluster, inventory.hosts),
        "plan-invalid": schedule.validate_plan(plan, TRAITS_BY_KIND),
        "guard-coverage-incomplete": list_coverage_gaps(inventory),
        "workload-requirement-not-met": list_unmet_requirements(plan, inventory),
        "max-duration-exceeded": source.duration_errors,
        "bystanders-not-configured": isolation.check_bystanders_declared(inventory) if needs_bystanders else (),
        "plan-out-of-date": () if cluster is None else detect_used_node_drift(source, cluster),
    }
    return {str(error): code for code, errors in errors_by_code.items() for error in errors}


def build_plan_file(source: PlanSource, cluster: PlannedCluster | None) -> PlanFile:
    return PlanFile(
        written_unix_s=time.time(),
        phasefile=source.phasefile,
        inventory_path=source.inventory_path,
        phases=source.phases,
        max_duration_s=source.max_duration_s,
        inputs=replace(source.inputs, cluster=cluster),
        levels_from=source.levels_from,
        overrides=source.overrides,
        written_suite=source.written_suite,
        requirements=source.requirements,
        requirements_file=source.requirements_file and str(Path(source.requirements_file).absolute()),
    )


def _check_against_server(source: PlanSource) -> tuple[tuple[CheckFinding, ...], PlannedCluster | None]:
    """Check the plan against the API. An unreachable API gives a single FAIL."""
    # Imported here because urllib3 opens a socket on import, and an offline plan must open none.
    from stressor.safety.cluster.connect import open_cluster

    try:
        kube = open_cluster(source.inventory)
        cluster = fetch_cluster_state(kube)
    except (ConfigError, KubeError) as error:
        remedy = "check stressor_kubeconfig, the context and the server"
        return (_CLUSTER.fail_unknown(str(error), remedy, code="api-unreachable"),), None
    known_uid = read_stored_uid(get_state_dir(os.environ), source.inventory)
    return check_plan_on_server(source.plan, source.inventory, kube, known_uid), cluster


def check_plan_on_server(
    plan: Plan, inventory: Inventory, kube: Kube, known_uid: str | None = None
) -> tuple[CheckFinding, ...]:
    """Check `plan` against the API. A failed request gives an unknown FAIL."""
    return (*_check_cluster_uid(inventory, kube, known_uid), *_check_nodes(plan, inventory, kube))


def _check_cluster_uid(inventory: Inventory, kube: Kube, known_uid: str | None) -> Iterator[CheckFinding]:
    """Check by UID that this is the inventory's cluster."""
    try:
        uid = kube.get_cluster_uid(deadline_s=API_DEADLINE_S)
    except KubeError as error:
        yield _CLUSTER.fail_unknown(str(error), checks.PIN_REMEDY, code="cluster-uid-unknown")
        return
    yield replace(checks.check_cluster_uid(uid, inventory.cluster_uid, remembered=known_uid)[0], check=CLUSTER_CHECK)


def _check_nodes(plan: Plan, inventory: Inventory, kube: Kube) -> Iterator[CheckFinding]:
    try:
        nodes = kube.list_nodes(deadline_s=API_DEADLINE_S)
    except KubeError as error:
        yield Check(SCHEDULING_CHECK).fail_unknown(str(error), "kubectl get nodes", code="nodes-unknown")
        return
    yield from check_nodes(inventory, tuple(map(to_cluster_node, nodes)), list_unused_workers(inventory, plan))
    for host, node, steps in list_pod_placements(plan, inventory, nodes):
        yield from _check_placement(host, node, steps)


def _check_placement(host: Host, node: NodeFacts, steps: tuple[Step, ...]) -> Iterator[CheckFinding]:
    """Check that the load can be scheduled on the node and that the node is large enough."""
    scheduling_findings = scheduling.check_step_scheduling(host, node, steps)
    yield from scheduling_findings
    size_warnings = tuple(_check_node_size(node, steps))
    for step, text in size_warnings:
        remedy = f"lower the load of phase {step.phase}, or expect it to be throttled"
        finding = Check(SCHEDULING_CHECK).warn(text, remedy, host.name, code="node-smaller-than-load")
        yield replace(finding, settings=(f"{step.phase}.params.KEY=VALUE",))
    if not scheduling_findings and not size_warnings:
        yield Check(SCHEDULING_CHECK).ok(f"node {node.name} can run the load", host.name)


def _check_node_size(node: NodeFacts, steps: tuple[Step, ...]) -> Iterator[tuple[Step, str]]:
    """Warn of the highest limits if they exceed the node's size. An unknown size is fine: requests are small."""
    needs = {step.index: get_workload(step.kind).get_requirements(step.params) for step in steps}
    step = max(steps, key=lambda step: needs[step.index].cpu_limit_cores)
    cores = needs[step.index].cpu_limit_cores
    if node.cpu_cores is not None and cores > math.ceil(node.cpu_cores):
        yield step, f"step {step.index} may use {cores:g} CPU, but node {node.name} has {node.cpu_cores:g}"
    step = max(steps, key=lambda step: needs[step.index].memory_limit_bytes)
    size_bytes = needs[step.index].memory_limit_bytes
    if node.memory_bytes is not None and size_bytes > node.memory_bytes:
        text = f"step {step.index} may use {size_bytes} bytes of memory, but node {node.name} has {node.memory_bytes}"
        yield step, text
