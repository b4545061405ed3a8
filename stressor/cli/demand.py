from collections.abc import Iterator, Mapping

from stressor.checks.quotas import PodDemand, StepDemand
from stressor.core.taints import list_tolerations
from stressor.model import Plan, Step, Taint
from stressor.workloads import disk, on_host, pods_of, workload
from stressor.workloads.job import ephemeral_limit_bytes, job_manifest, namespace_manifests
from stressor.workloads.needs import Needs

TRIED_AGAIN_S = 3600


def needs_of(step: Step) -> Needs:
    return workload(step.kind).needs(step.params)


def steps_of(plan: Plan) -> tuple[StepDemand, ...]:
    """Return each step's demand on quotas and nodes. Steps without pods have none."""
    return tuple(_step(step) for step in plan.steps if not on_host(step))


def _step(step: Step) -> StepDemand:
    needs = needs_of(step)
    return StepDemand(step.index, step.nodes, _pod(needs), needs.pods, needs.may_wait)


def _pod(needs: Needs) -> PodDemand:
    return PodDemand(
        cpu_request_cores=needs.cpu_request_cores,
        cpu_limit_cores=needs.cpu_limit_cores,
        memory_request_bytes=needs.memory_request_bytes,
        memory_limit_bytes=needs.memory_limit_bytes,
        ephemeral_limit_bytes=ephemeral_limit_bytes(needs),
        claim_bytes=needs.claim_bytes,
        storage_class=needs.storage_class or "",
    )


def storage_classes(plan: Plan) -> tuple[str, ...]:
    """List the StorageClasses that the plan uses."""
    named = (needs_of(step).storage_class for step in plan.steps)
    return tuple(dict.fromkeys(name for name in named if name is not None))


def held_bytes(plan: Plan | None) -> Mapping[str, int]:
    """Return the peak memory that the load deliberately fills on each host."""
    found: dict[str, int] = {}
    for step in () if plan is None else plan.steps:
        for node in step.nodes:
            found[node] = max(found.get(node, 0), needs_of(step).held_bytes)
    return found


def probe_rates_per_s(plan: Plan | None) -> Mapping[str, int]:
    """Return the highest fsync probe rate of each phase that has a probe."""
    found: dict[str, int] = {}
    for step in () if plan is None else plan.steps:
        if step.kind == disk.KIND and step.params.get("profile") == disk.Profile.FSYNC:
            found[step.phase] = max(found.get(step.phase, 0), needs_of(step).ios_per_s or 0)
    return found


def manifests(plan: Plan, namespace: str, taints: Mapping[str, tuple[Taint, ...]]) -> tuple[dict[str, object], ...]:
    """Build the run's namespace and one Job per step in `namespace`, with far-future times, for a dry run.

    `taints` are those of each host's node.
    """
    needs = [needs_of(step) for step in plan.steps]
    jobs = sum(len(step.nodes) for step in plan.steps if not on_host(step))
    own, *_ = namespace_manifests(
        run=plan.run,
        namespace=plan.namespace,
        jobs=jobs,
        host_path=any(one.host_path for one in needs),
        host_network=any(one.host_network for one in needs),
        pods=pods_of(plan.steps),
    )
    return (dict(own), *_jobs(plan, namespace, taints))


def _jobs(plan: Plan, namespace: str, taints: Mapping[str, tuple[Taint, ...]]) -> Iterator[dict[str, object]]:
    far_unix_s = 4_000_000_000
    for step in plan.steps:
        if on_host(step):
            continue
        kind = workload(step.kind)
        # Try the Job with the most tolerations, which admission may refuse.
        tolerations = {name: list_tolerations(step, name, taints.get(name)) for name in step.nodes}
        node = max(tolerations, key=lambda name: len(tolerations[name]))
        yield dict(
            job_manifest(
                run=plan.run,
                namespace=namespace,
                image=plan.image,
                step=step,
                node=node,
                argv=kind.argv(step.params, step.warm_up_s + step.hold_s),
                start_by_unix_s=far_unix_s - TRIED_AGAIN_S,
                end_by_unix_s=far_unix_s,
                deadline_s=step.deadline_s,
                needs=kind.needs(step.params),
                tolerations=tolerations[node],
            )
        )
