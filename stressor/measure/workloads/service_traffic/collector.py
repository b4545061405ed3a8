"""Record the NetworkPolicies that may have blocked the traffic pods."""

from dataclasses import dataclass, field
from functools import partial

from stressor.access.kube.model import Kube
from stressor.base.errors import KubeError
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState
from stressor.measure.workloads.base.collector_threads import start_collector
from stressor.measure.workloads.base.driver import FactRecorder
from stressor.measure.workloads.service_traffic import analysis, spec

POLICY_TIMEOUT_S = 5.0


@dataclass(slots=True)
class TrafficPolicyCollector:
    namespace: str
    kube: Kube
    record_fact: FactRecorder
    _collected: set[int] = field(default_factory=set, init=False)

    def observe_event(self, _state: RunState, event: ev.Event, _effects: tuple[fx.Effect, ...]) -> None:
        """List them once in a step, when its first traffic pod has ended."""
        if isinstance(event, ev.LoadFinished) and spec.STARTED in event.result.metrics:
            if event.step not in self._collected:
                start_collector(partial(self.record_policies, event.step), "traffic-policies")
            self._collected.add(event.step)

    def record_policies(self, step_index: int) -> None:
        """A role may lack the permission. Blocked traffic then counts as a fault (I11)."""
        try:
            names = self.kube.list_network_policies(self.namespace, deadline_s=POLICY_TIMEOUT_S)
        except KubeError:
            return
        self.record_fact(step_index, analysis.POLICIES_TOPIC, {"names": list(names)})
