"""Check that the profiles of a plan's steps can be recorded. Only a real request shows that the endpoint is on."""

from contextlib import ExitStack, closing

from stressor.base.common.checks import Check, CheckFinding
from stressor.base.errors import ConfigError, KubeError
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Plan
from stressor.measure.profiling.model import ProfileProblem
from stressor.measure.profiling.step_profile import find_step_target, record_step_profile
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.cluster.connect import open_pinned_cluster

NAME = "profiling"
_CHECK = Check(NAME)
_TRIAL_S = 1


def check_profiles(plan: Plan | None, inventory: Inventory, servers: ApiServers | None) -> tuple[CheckFinding, ...]:
    """WARN for each profile that cannot be recorded. The run goes on without it."""
    steps = () if plan is None else plan.steps
    targets = [target for step in steps if (target := find_step_target(step, inventory))]
    if not targets:
        return ()
    try:
        kube = open_pinned_cluster(inventory)
    except ConfigError, KubeError:
        return (_CHECK.skip("the cluster's API cannot be used"),)  # The API checks say why.
    findings = []
    with ExitStack() as stack:
        servers = servers or stack.enter_context(closing(ApiServers(inventory)))
        for target in targets:
            _, result = record_step_profile(target, _TRIAL_S, servers, kube)
            subject = f"{target.component} on {target.host.name}"
            if isinstance(result, ProfileProblem):
                text = f"the functions of {subject} will not be checked: {result.reason}"
                remedy = result.remedy or "see `stressor docs profiling`"
                findings.append(_CHECK.warn(text, remedy, code="profile-unavailable"))
            else:
                findings.append(_CHECK.ok(f"{subject} can be profiled"))
    return tuple(findings)
