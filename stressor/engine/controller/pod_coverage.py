"""Track the pods that a guard's scan may miss.

A scan finds load by its marks, so a clean scan proves nothing about a pod that lost them. It counts only if the guard
has seen the step's load, the API has listed the pods with a mark, or the Job never had a pod.
"""

from dataclasses import replace

from stressor.base.model.plans import Step
from stressor.base.model.proof_order import has_survivors
from stressor.engine.controller import events as ev
from stressor.engine.controller import rate_limit
from stressor.engine.controller.events import PodFinding
from stressor.engine.controller.parts import find_fill_part
from stressor.engine.controller.state import RunState, UnseenLoad
from stressor.engine.controller.traits import LoadOrigin, TraitsByKind

UIDS_LIMIT = 256
"""Pod UIDs per node. They travel as arguments of the kill command."""
_NOT_LISTED = (
    "the guard never saw its load, and the API did not show whether its pod ran or kept its marks. "
    "Check the node with `crictl pods`"
)


def has_pods(step: Step, traits: TraitsByKind) -> bool:
    """Return whether the step's load passes through admission. API requests and etcd writes do not."""
    return traits[step.kind].origin is LoadOrigin.PODS and not rate_limit.is_request_load(step, traits)


def expect_pods(state: RunState) -> RunState:
    """The state for a step that is starting: no guard has seen its load yet. Paced pods are expected once granted."""
    nodes = state.step.nodes if has_pods(state.step, state.traits) and not state.is_paced else ()
    if fill := find_fill_part(state.step):
        # The other nodes get no pod before `soak_stages.add_load`, so the API could show nothing about them.
        nodes = fill.nodes
    return replace(state, unseen=frozenset(nodes), pod_checks={})


def record_evidence(state: RunState, event: ev.Event) -> RunState:
    """Record what `event` shows about the current step's pods. Applies in every stage."""
    match event:
        case ev.LoadSeen() if event.processes > 0 and event.host in state.unseen:
            return replace(state, unseen=state.unseen - {event.host})
        case ev.HostProven(proof=proof) if proof.stopped > 0 or has_survivors(proof):
            is_current = event.at_s - (proof.took_s or 0.0) >= (state.load_since_s or 0.0)
            return replace(state, unseen=state.unseen - {proof.host}) if is_current else state
        case ev.StartDropped() if event.step == state.step.index:
            return replace(state, unseen=state.unseen & set(event.nodes or state.step.nodes[: event.created]))
        case ev.PodsChecked() if event.step == state.step.index and event.node in state.step.nodes:
            check = _merge_checks(state.pod_checks.get(event.node), event)
            return replace(state, pod_checks={**state.pod_checks, event.node: check})
        case _:
            return state


def _merge_checks(old: ev.PodsChecked | None, new: ev.PodsChecked) -> ev.PodsChecked:
    """A watch and the lists both report, and each may miss a pod. So no report withdraws an unmarked one (I11)."""
    if old is None or old.finding is not PodFinding.UNMARKED:
        return new
    uids = tuple(sorted({*old.pod_uids, *new.pod_uids}))[:UIDS_LIMIT]
    return replace(old, pod_uids=uids)


def find_unmarked_load(state: RunState) -> dict[str, UnseenLoad]:
    """The nodes with a pod that lost both marks. Seeing another pod there does not clear them."""
    return {
        node: UnseenLoad(check.detail, check.pod_uids, is_findable=bool(check.pod_uids))
        for node, check in state.pod_checks.items()
        if check.finding is PodFinding.UNMARKED
    }


def find_unseen_load(state: RunState) -> dict[str, UnseenLoad]:
    """All nodes on which a clean scan is no proof, as far as is known now."""
    loads = {}
    for node in sorted(state.unseen):
        check = state.pod_checks.get(node)
        if check is None:
            loads[node] = UnseenLoad(_NOT_LISTED)
        elif check.finding is PodFinding.INVISIBLE:
            loads[node] = UnseenLoad(check.detail, check.pod_uids)
    return loads | find_unmarked_load(state)


def describe_unseen_load(loads: dict[str, UnseenLoad]) -> str:
    """The first node's reason in full, and the names of the others."""
    first, *others = loads
    also = f". Also affected: {', '.join(others)}" if others else ""
    return f"{first}: {loads[first].reason}{also}"
