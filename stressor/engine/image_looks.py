"""Record in the journal whether nodes had to pull the image for a burst of pods. The run never waits for this."""

import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from stressor.checks.images import has_image
from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.pulls import PULLED, PULLING, TOPIC, Image, image_by
from stressor.core.state import RunState, Stage
from stressor.engine.dialling import in_thread
from stressor.engine.looks import Fact, Watch
from stressor.errors import KubeError
from stressor.kube.base import Kube
from stressor.model import Plan, Step
from stressor.workloads import density
from stressor.workloads.job import build_job_name

API_DEADLINE_S = 5.0
_STAGES = (Stage.STARTING, Stage.LOADING, Stage.PROVING)


@dataclass(slots=True)
class ImageLooks:
    """Collects image facts for one run. `hostname` returns a node's kubernetes.io/hostname label."""

    plan: Plan
    hostname: Callable[[str], str]
    kube: Kube
    fact: Fact
    _begun: set[tuple[int, Stage]] = field(default_factory=set, init=False)
    _settled: set[int] = field(default_factory=set, init=False)
    _there: dict[int, set[str]] = field(default_factory=dict, init=False)
    _turn: threading.Lock = field(default_factory=threading.Lock, init=False)

    def watched(self, watch: Watch) -> Watch:
        """Wrap `watch` to also query when a burst is ordered, when each node runs a pod, and at the end."""

        def both(state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
            watch(state, event, effects)
            if state.stage not in _STAGES or state.step.kind != density.KIND:
                return
            if (state.step.index, state.stage) not in self._begun:
                self._begun.add((state.step.index, state.stage))
                look = self.before if state.stage is Stage.STARTING else self.after
                in_thread(partial(look, state.step), "image-looks")

        return both

    def before(self, step: Step) -> None:
        """Record which nodes list the image. They are unknown until the API answers."""
        with self._turn:
            self._note(step, dict.fromkeys(step.nodes, Image.UNKNOWN))
            with suppress(KubeError):
                labels = {n.name: n.hostname for n in self.kube.list_nodes(deadline_s=API_DEADLINE_S)}
                listed = self.kube.list_node_images(deadline_s=API_DEADLINE_S)
                own = {labels.get(n.node) for n in listed if has_image(self.plan.image, n.names)}
                there = [node for node in step.nodes if self.hostname(node) in own]
                self._there[step.index] = set(there)
                self._note(step, dict.fromkeys(there, Image.THERE))

    def after(self, step: Step) -> None:
        """Record the kubelets' pull events. Every pod has a Pulled event, so that long list is fetched only if some
        node did not list the image."""
        with self._turn, suppress(KubeError):
            if step.index in self._settled:
                return
            pulled = self._said(step, PULLING)
            self._note(step, dict.fromkeys(pulled, Image.PULLED))
            open_ = set(step.nodes) - self._there.get(step.index, set()) - pulled.keys()
            said = self._said(step, PULLED) if open_ else {}
            found = {node: _worst(texts) for node, texts in said.items()}
            self._note(step, found)
            if all(found.get(node, Image.UNKNOWN) is not Image.UNKNOWN for node in open_):
                self._settled.add(step.index)

    def _said(self, step: Step, reason: str) -> Mapping[str, list[str]]:
        """Return the event messages of the step's pods, by node."""
        events = self.kube.list_events(self.plan.namespace, reason, deadline_s=API_DEADLINE_S)
        jobs = {n: build_job_name(self.plan.run, step.index, self.hostname(n)) for n in step.nodes}
        found = {n: [e.message for e in events if e.name.startswith(job)] for n, job in jobs.items()}
        return {node: texts for node, texts in found.items() if texts}

    def _note(self, step: Step, nodes: Mapping[str, Image]) -> None:
        if nodes:
            self.fact(step.index, TOPIC, {"nodes": nodes})


def _worst(messages: list[str]) -> Image:
    """One pull counts for the node, because later pods find the image present."""
    found = set(map(image_by, messages))
    return next(one for one in (Image.PULLED, Image.UNKNOWN, Image.THERE) if one in found)
