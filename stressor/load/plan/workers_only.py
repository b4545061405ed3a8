"""Decide which phases can run on a cluster in workers-only mode, and which need a written reason."""

from collections.abc import Iterable, Iterator

from stressor.base.common.workers_only import describe_unwatched_etcd
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Phase, Plan, Step
from stressor.engine.controller.parts import expand_parts
from stressor.engine.controller.rate_limit import is_apiserver_load
from stressor.engine.controller.traits import LoadOrigin
from stressor.measure.registry import TRAITS_BY_KIND, WORKLOADS_BY_KIND, get_workload
from stressor.measure.soak.parts import WRITING_PARAMS

UNWATCHED_ETCD_CHECK = "unwatched-etcd"
ACCEPT_OPTION = f"--accept '{UNWATCHED_ETCD_CHECK}=REASON'"
NO_CONTROL_PLANE = (
    "the phase runs on role `control_plane`, but a workers-only cluster has no such nodes: use `role: worker`, or add"
    " `workers_only: {role: worker}` to its `placement`"
)
NO_RECOVERY = "`recover`: the provider runs and recovers the etcd of a workers-only cluster: set `recover: off`"


def describe_unsupported_phase(kind: str, inventory: Inventory, *, has_turns: bool = False) -> str | None:
    """Return why a phase cannot work on this cluster, if it is in workers-only mode."""
    if not inventory.workers_only:
        return None
    workload = WORKLOADS_BY_KIND.get(kind)
    if has_turns:
        need = "`turns` compares load on the etcd leader with load elsewhere"
    elif workload and workload.traits.origin is LoadOrigin.ETCD_CLIENT:
        need = f"a `{kind}` phase writes directly to an etcd member"
    elif (
        workload
        and workload.planning.measures_etcd_fsyncs
        and not any(host.etcd_metrics_url for host in inventory.hosts)
    ):
        need = f"an `{kind}` phase measures etcd's fsyncs, and no bystander has an etcd"
    else:
        return None
    return f"{need}, but the provider runs this cluster's etcd (workers-only mode): remove the phase"


def _needs_written_reason(item: Phase | Step) -> bool:
    """Return whether this load can harm an etcd, so that the operator must justify running it unwatched."""
    workload = get_workload(item.kind)
    overrides = item.steps if isinstance(item, Phase) else ({},)
    if all(workload.has_few_writes({**item.params, **step}) for step in overrides):
        return False
    return workload.touches_storage or workload.writes_to_etcd


def list_phases_needing_reason(phases: Iterable[Phase | Step]) -> tuple[str, ...]:
    needing = (item for item in phases if _needs_written_reason(item) or _has_writing_part(item))
    return tuple(dict.fromkeys(item.phase if isinstance(item, Step) else item.name for item in needing))


def _has_writing_part(item: Phase | Step) -> bool:
    overrides = item.steps if isinstance(item, Phase) else ()
    names = {name for params in (item.params, *overrides) for name in params}
    return get_workload(item.kind).is_soak and not names.isdisjoint(WRITING_PARAMS)


def describe_workers_only_plan(plan: Plan) -> Iterator[str]:
    """Describe what is not watched, and which phases need a written reason. Nothing for other clusters."""
    if not plan.workers_only:
        return
    yield describe_unwatched_etcd(plan.omitted_gates)
    api_steps = [step for step in expand_parts(plan.steps) if is_apiserver_load(step, TRAITS_BY_KIND)]
    if phases := tuple(dict.fromkeys(step.phase for step in api_steps)):
        yield f"the requests of {', '.join(phases)} go to the kubeconfig's endpoint, not to the worker that is named"
    if phases := list_phases_needing_reason(plan.steps):
        yield f"the load of {', '.join(phases)} writes to storage or to etcd, so `run` needs {ACCEPT_OPTION}"
