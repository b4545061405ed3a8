"""Record the NetworkPolicies that may have blocked the traffic pods."""

from dataclasses import dataclass, field
from functools import partial

from stressor.access.kube.model import Kube
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState
from stressor.measure.workloads.base.collector_threads import start_collector
from stressor.measure.workloads.base.driver import FactRecorder
from stressor.measure.workloads.base.network_policies import record_policies
from stressor.measure.workloads.service_traffic import spec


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
                record = partial(record_policies, self.kube, self.namespace, self.record_fact, event.step)
                start_collector(record, "traffic-policies")
            self._collected.add(event.step)
