"""Record in the journal whether nodes had to pull the image for a burst of pods. The run never waits for this."""

import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from stressor.access.kube.images import has_image
from stressor.access.kube.job import build_job_name
from stressor.access.kube.model import Kube
from stressor.access.kube.pull_events import PULLED, PULLING, ImageState, classify_pulled_event
from stressor.base.errors import KubeError
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState, Stage
from stressor.measure.workloads.base.collector_threads import start_collector
from stressor.measure.workloads.base.driver import FactRecorder
from stressor.measure.workloads.density import spec
from stressor.measure.workloads.density.startup_latency import IMAGE_TOPIC

API_DEADLINE_S = 5.0
_STAGES = (Stage.STARTING, Stage.LOADING, Stage.PROVING)


@dataclass(slots=True)
class ImagePullCollector:
    """Collects image facts for one run. `hostname` returns a node's kubernetes.io/hostname label."""

    plan: Plan
    hostname: Callable[[str], str]
    kube: Kube
    record_fact: FactRecorder
    _started: set[tuple[int, Stage]] = field(default_factory=set, init=False)
    _settled: set[int] = field(default_factory=set, init=False)
    _present: dict[int, set[str]] = field(default_factory=dict, init=False)
    _lock: threading.Lock = field(default_factory=threading.Lock, init=False)

    def observe_event(self, state: RunState, _event: ev.Event, _effects: tuple[fx.Effect, ...]) -> None:
        """Query when a burst is ordered, when each node runs a pod, and at the end."""
        if state.stage not in _STAGES or state.step.kind != spec.KIND:
            return
        if (state.step.index, state.stage) not in self._started:
            self._started.add((state.step.index, state.stage))
            collect = self.record_present_images if state.stage is Stage.STARTING else self.record_pull_events
            start_collector(partial(collect, state.step), "image")

    def record_present_images(self, step: Step) -> None:
        """Record which nodes list the image. They are unknown until the API answers."""
        with self._lock:
            self._record_states(step, dict.fromkeys(step.nodes, ImageState.UNKNOWN))
            with suppress(KubeError):
                labels = {n.name: n.hostname for n in self.kube.list_nodes(deadline_s=API_DEADLINE_S)}
                listed = self.kube.list_node_images(deadline_s=API_DEADLINE_S)
                hostnames = {labels.get(n.node) for n in listed if has_image(self.plan.image, n.names)}
                present = [node for node in step.nodes if self.hostname(node) in hostnames]
                self._present[step.index] = set(present)
                self._record_states(step, dict.fromkeys(present, ImageState.PRESENT))

    def record_pull_events(self, step: Step) -> None:
        """Record the kubelets' pull events. Every pod has a Pulled event, so that long list is fetched only if some
        node did not list the image."""
        with self._lock, suppress(KubeError):
            if step.index in self._settled:
                return
            pulled = self._fetch_event_messages(step, PULLING)
            self._record_states(step, dict.fromkeys(pulled, ImageState.PULLED))
            unresolved = set(step.nodes) - self._present.get(step.index, set()) - pulled.keys()
            messages = self._fetch_event_messages(step, PULLED) if unresolved else {}
            states = {node: _classify_node_image(texts) for node, texts in messages.items()}
            self._record_states(step, states)
            if all(states.get(node, ImageState.UNKNOWN) is not ImageState.UNKNOWN for node in unresolved):
                self._settled.add(step.index)

    def _fetch_event_messages(self, step: Step, reason: str) -> Mapping[str, list[str]]:
        """Return the event messages of the step's pods, by node."""
        events = self.kube.list_events(self.plan.namespace, reason, deadline_s=API_DEADLINE_S)
        jobs = {n: build_job_name(self.plan.run, step.index, self.hostname(n)) for n in step.nodes}
        by_node = {n: [e.message for e in events if e.name.startswith(job)] for n, job in jobs.items()}
        return {node: texts for node, texts in by_node.items() if texts}

    def _record_states(self, step: Step, nodes: Mapping[str, ImageState]) -> None:
        if nodes:
            self.record_fact(step.index, IMAGE_TOPIC, {"nodes": nodes})


def _classify_node_image(messages: list[str]) -> ImageState:
    """One pull counts for the node, because later pods find the image present."""
    states = set(map(classify_pulled_event, messages))
    return next(state for state in (ImageState.PULLED, ImageState.UNKNOWN, ImageState.PRESENT) if state in states)
