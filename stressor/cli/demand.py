from collections.abc import Iterator, Mapping

from stressor.checks.quotas import PodDemand, StepDemand
from stressor.kube.job import LoadRequirements, build_job_manifest, build_namespace_manifests, get_ephemeral_limit_bytes
from stressor.kube.taints import list_tolerations
from stressor.model import Plan, Step, Taint
from stressor.workloads.disk import spec as disk_spec
from stressor.workloads.registry import count_step_pods, get_workload, is_podless_step

DRY_RUN_WINDOW_S = 3600


def get_step_requirements(step: Step) -> LoadRequirements:
    return get_workload(step.kind).get_requirements(step.params)


def list_step_demands(plan: Plan) -> tuple[StepDemand, ...]:
    """Return each step's demand on quotas and nodes. Steps without pods have none."""
    return tuple(_build_step_demand(step) for step in plan.steps if not is_podless_step(step))


def _build_step_demand(step: Step) -> StepDemand:
    needs = get_step_requirements(step)
    return StepDemand(step.index, step.nodes, _build_pod_demand(needs), needs.pods, needs.may_wait)


def _build_pod_demand(needs: LoadRequirements) -> PodDemand:
    return PodDemand(
        cpu_request_cores=needs.cpu_request_cores,
        cpu_limit_cores=needs.cpu_limit_cores,
        memory_request_bytes=needs.memory_request_bytes,
        memory_limit_bytes=needs.memory_limit_bytes,
        ephemeral_limit_bytes=get_ephemeral_limit_bytes(needs),
        claim_bytes=needs.claim_bytes,
        storage_class=needs.storage_class or "",
    )


def list_required_storage_classes(plan: Plan) -> tuple[str, ...]:
    """List the StorageClasses that the plan uses."""
    named = (get_step_requirements(step).storage_class for step in plan.steps)
    return tuple(dict.fromkeys(name for name in named if name is not None))


def get_peak_memory_by_host(plan: Plan | None) -> Mapping[str, int]:
    """Return the peak memory that the load deliberately fills on each host."""
    peaks: dict[str, int] = {}
    for step in () if plan is None else plan.steps:
        for node in step.nodes:
            peaks[node] = max(peaks.get(node, 0), get_step_requirements(step).held_bytes)
    return peaks


def get_probe_rates_per_s(plan: Plan | None) -> Mapping[str, int]:
    """Return the highest fsync probe rate of each phase that has a probe."""
    rates: dict[str, int] = {}
    for step in () if plan is None else plan.steps:
        if step.kind == disk_spec.KIND and step.params.get("profile") == disk_spec.DiskProfile.FSYNC:
            rates[step.phase] = max(rates.get(step.phase, 0), get_step_requirements(step).ios_per_s or 0)
    return rates


def build_dry_run_manifests(
    plan: Plan, namespace: str, taints: Mapping[str, tuple[Taint, ...]]
) -> tuple[dict[str, object], ...]:
    """Build the run's namespace and one Job per step in `namespace`, with far-future times, for a dry run.

    `taints` are those of each host's node.
    """
    needs = [get_step_requirements(step) for step in plan.steps]
    jobs = sum(len(step.nodes) for step in plan.steps if not is_podless_step(step))
    namespace_manifest, *_ = build_namespace_manifests(
        run=plan.run,
        namespace=plan.namespace,
        jobs=jobs,
        host_path=any(step_needs.host_path for step_needs in needs),
        host_network=any(step_needs.host_network for step_needs in needs),
        pods=count_step_pods(plan.steps),
    )
    return (dict(namespace_manifest), *_build_dry_run_jobs(plan, namespace, taints))


def _build_dry_run_jobs(
    plan: Plan, namespace: str, taints: Mapping[str, tuple[Taint, ...]]
) -> Iterator[dict[str, object]]:
    far_unix_s = 4_000_000_000
    for step in plan.steps:
        if is_podless_step(step):
            continue
        kind = get_workload(step.kind)
        # Try the Job with the most tolerations, which admission may refuse.
        tolerations = {name: list_tolerations(step, name, taints.get(name)) for name in step.nodes}
        node = max(tolerations, key=lambda name: len(tolerations[name]))
        yield dict(
            build_job_manifest(
                run=plan.run,
                namespace=namespace,
                image=plan.image,
                step=step,
                node=node,
                argv=kind.build_command(step.params, step.warm_up_s + step.hold_s),
                start_by_unix_s=far_unix_s - DRY_RUN_WINDOW_S,
                end_by_unix_s=far_unix_s,
                deadline_s=step.deadline_s,
                needs=kind.get_requirements(step.params),
                tolerations=tolerations[node],
            )
        )
