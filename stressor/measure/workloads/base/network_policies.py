"""Record the NetworkPolicies in the run's namespace, which may have blocked its pods' traffic."""

from stressor.access.kube.model import Kube
from stressor.base.errors import KubeError
from stressor.measure.workloads.base.analysis import POLICIES_TOPIC
from stressor.measure.workloads.base.driver import FactRecorder

POLICY_TIMEOUT_S = 10.0


def record_policies(kube: Kube, namespace: str, record_fact: FactRecorder, step_index: int) -> None:
    """A role may lack the permission. Blocked traffic then counts as a fault (I11)."""
    try:
        names = kube.list_network_policies(namespace, deadline_s=POLICY_TIMEOUT_S)
    except KubeError:
        return
    record_fact(step_index, POLICIES_TOPIC, {"names": list(names)})
