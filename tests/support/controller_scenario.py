"""Drive the controller event by event. No clock and no I/O."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from stressor.base.model.outcomes import HostProof, HostState, LoadResult, StopReason, Verdict
from stressor.base.model.plans import Plan
from stressor.base.model.signals import Comparison, Gate, GateAction, Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.machine import handle_event, start_run
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.controller.traits import TraitsByKind
from stressor.lab.simulation.scenarios import NODES, make_plan
from stressor.measure.registry import TRAITS_BY_KIND

LOAD_GATE = Gate("load_1m", Comparison.ABOVE, 8.0)
WARN_GATE = Gate("fsync_p99_s", Comparison.ABOVE, 0.01, action=GateAction.WARN)


@dataclass(slots=True)
class ControllerScenario:
    """Drives the controller. `effects` holds all effects, and `last_effects` those of the last event."""

    plan: Plan = field(default_factory=make_plan)
    at_s: float = 0.0
    traits: TraitsByKind = field(default_factory=lambda: TRAITS_BY_KIND)
    state: RunState = field(init=False)
    effects: list[fx.Effect] = field(init=False)
    last_effects: tuple[fx.Effect, ...] = field(init=False)

    def __post_init__(self) -> None:
        self.state, self.last_effects = start_run(self.plan, self.traits)
        self.effects = list(self.last_effects)

    def send_events(self, *events: ev.Event) -> ControllerScenario:
        for event in events:
            self.state, self.last_effects = handle_event(self.state, event)
            self.effects.extend(self.last_effects)
        return self

    def tick(self, after_s: float = 0.25, lateness_s: float = 0.0) -> ControllerScenario:
        self.at_s += after_s
        return self.send_events(ev.Tick(self.at_s, lateness_s))

    def run_healthy(self, span_s: float, silent: Iterable[str] = (), fsync_s: float = 0.005) -> ControllerScenario:
        """Tick for `span_s` with good samples and acknowledgements from all guards except `silent`."""
        for _ in range(round(span_s / 0.25)):
            for host in self.plan.guarded:
                if host not in silent:
                    self.send_events(ev.GuardAcknowledged(self.at_s, host, "beat", 0.01))
            for signal, sources in self.plan.sources.items():
                for source in sources:
                    self.send_sample(fsync_s, signal, source)
            self.tick()
        return self

    def send_sample(self, value: float | None, signal: str = "fsync_p99_s", source: str = "cp") -> ControllerScenario:
        return self.send_events(ev.SampleTaken(self.at_s, Sample(self.at_s, signal, source, value)))

    def arm_guards(self, *hosts: str) -> ControllerScenario:
        return self.send_events(*(ev.GuardArmed(self.at_s, h, ()) for h in hosts or self.plan.guarded))

    def advance_to_starting(self) -> ControllerScenario:
        return self.arm_guards().run_healthy(2.25)

    def report_created(self, index: int = 0, *, listed: bool = True) -> ControllerScenario:
        """Report that the Jobs exist. With `listed`, the API has also shown their marked pods."""
        for node in self.state.step.nodes if listed else ():
            self.send_events(ev.PodsChecked(self.at_s, index, node, ev.PodFinding.MARKED))
        return self.send_events(ev.LoadCreated(self.at_s, index))

    def report_load_seen(self, *nodes: str) -> ControllerScenario:
        return self.send_events(*(ev.LoadSeen(self.at_s, n, 4, ("fio",)) for n in nodes or NODES))

    def advance_to_loading(self) -> ControllerScenario:
        return self.advance_to_starting().report_created().report_load_seen()

    def report_finished(self, *nodes: str, index: int = 0, verdict: Verdict = Verdict.PASS) -> ControllerScenario:
        results = (LoadResult(n, verdict) for n in nodes or NODES)
        return self.send_events(*(ev.LoadFinished(self.at_s, index, r) for r in results))

    def report_proofs(
        self, *hosts: str, state: HostState = HostState.CLEAN, took_s: float | None = 0.0, uptime_s: float | None = None
    ) -> ControllerScenario:
        names = hosts or self.plan.guarded
        proofs = (HostProof(name, state, took_s=took_s, uptime_s=uptime_s) for name in names)
        return self.send_events(*(ev.HostProven(self.at_s, p) for p in proofs))

    def request_stop(self, reason: StopReason = StopReason.OPERATOR) -> ControllerScenario:
        return self.send_events(ev.StopRequested(self.at_s, reason, "by hand"))

    def report_cleaned(self) -> ControllerScenario:
        return self.send_events(ev.CleanupDone(self.at_s, True, ""))

    @property
    def stage(self) -> Stage:
        return self.state.stage

    def is_at(self, stage: Stage) -> bool:
        return self.state.stage is stage

    @property
    def exit_code(self) -> int | None:
        codes = [e.exit_code for e in self.effects if isinstance(e, fx.Finish)]
        return codes[0] if codes else None

    def count_effects(self, kind: type[fx.Effect]) -> int:
        return sum(isinstance(e, kind) for e in self.effects)
