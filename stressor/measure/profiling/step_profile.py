"""Record the profiles that a step asks for. Preflight and the run share this, so they cannot disagree."""

from dataclasses import replace

from stressor.access.kube.model import Kube
from stressor.base.errors import ConfigError, KubeError
from stressor.base.model.hosts import Host, Inventory
from stressor.base.model.plans import Step
from stressor.base.model.signals import API_ENDPOINT_SOURCE
from stressor.measure.profiling.collector import (
    ProfileRecorder,
    ProfileTarget,
    RawProfile,
    build_api_access,
    redirect_to_endpoint,
)
from stressor.measure.profiling.model import (
    RBAC_COMMAND,
    KubeComponent,
    ProfileKind,
    ProfileProblem,
    find_profiled_component,
)
from stressor.measure.registry import plan_step_costs
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.etcd.diagnose.collector import connect_host

RUN_RBAC_REMEDY = "apply the role from `stressor manifests rbac --profile run --profiling`"


def find_step_target(step: Step, inventory: Inventory, kind: ProfileKind = ProfileKind.CPU) -> ProfileTarget | None:
    """Return what the step profiles, if anything. That is on its first node."""
    component = find_profiled_component(plan_step_costs(step), kind)
    if component is None:
        return None
    if component is KubeComponent.API_SERVER and inventory.workers_only:
        return ProfileTarget(component, Host(API_ENDPOINT_SOURCE, ()))
    return ProfileTarget(component, inventory.get_host(step.nodes[0]))


def record_step_profile(
    target: ProfileTarget, seconds: int, servers: ApiServers, kube: Kube, kind: ProfileKind = ProfileKind.CPU
) -> tuple[ProfileTarget, RawProfile | ProfileProblem]:
    """Return the profile and its real target, which may be the kubeconfig's endpoint."""
    try:
        (target,) = redirect_to_endpoint((target,), servers)
        api = build_api_access(servers, kube, (target.host,))
    except (ConfigError, KubeError) as error:
        return target, ProfileProblem(str(error))
    result = ProfileRecorder(api, connect_host, seconds, kind=kind).record_target(target)
    if isinstance(result, ProfileProblem) and result.remedy == RBAC_COMMAND:
        return target, replace(result, remedy=RUN_RBAC_REMEDY)
    return target, result
