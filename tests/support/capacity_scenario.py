"""Drive a capacity search event by event, with a probe that reports every second."""

from dataclasses import dataclass, replace

from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import ProbeVerb, ProbeWindow, Sample
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.gate_margin import READY_SIGNAL
from stressor.engine.controller.state import Stage
from stressor.lab.simulation.capacity_runs import make_cpu_search
from tests.support.capacity_plans import make_short_plan
from tests.support.controller_scenario import ControllerScenario

NODE = "cp-1"
HOLD_S = 16.0
"""Rises and the shortest watches then last 8 s. A lone search needs 40 s of credit, and a run 56 s."""


@dataclass
class CapacityScenario(ControllerScenario):
    """Each second, the probe sends the requests that its last grant allows."""

    def run_seconds(self, seconds, *, latency_s=0.01, is_probe_alive=True, unanswered=(), **counts):
        """`counts` are the errors, timeouts or skipped requests of each second. `unanswered` signals have no value."""
        for _ in range(seconds):
            self.at_s += 1.0
            for host in self.plan.guarded:
                self.send_events(ev.GuardAcknowledged(self.at_s, host, "beat", 0.01))
            for signal, sources in self.plan.sources.items():
                for source in sources:
                    value = None if signal in unanswered else float(signal == READY_SIGNAL)
                    sample = Sample(self.at_s, signal, source, value)
                    self.send_events(ev.SampleTaken(self.at_s, sample))
            grants = self.list_effects(fx.GrantProbe)
            if grants and is_probe_alive:
                verb = ProbeVerb.WRITE if grants[-1].may_write else ProbeVerb.GET
                window = ProbeWindow(NODE, verb, self.at_s - 1.0, self.at_s, count_by_bucket([latency_s] * 6), **counts)
                self.send_events(ev.ProbeMeasured(self.at_s, (window,)))
            self.tick(0.0)
        return self

    def run_until(self, *stages, **probe):
        for _ in range(400):
            if self.stage in stages:
                return self
            self.run_seconds(1, **probe)
        raise AssertionError(f"still {self.stage} after 400 s")

    def start_load(self):
        self.run_until(Stage.STARTING)
        return self.report_created(self.state.step.index).report_load_seen(NODE)

    def finish_load(self, verdict=Verdict.PASS, **probe):
        step = self.state.step
        self.run_seconds(round(step.warm_up_s + step.hold_s), **probe)
        return self.report_finished(NODE, index=step.index, verdict=verdict).report_proofs()

    def finish_search(self):
        """Run good steps until the search has ended."""
        ends = self.count_search_ends()
        while self.count_search_ends() == ends:
            self.start_load().finish_load()
            for _ in range(60):
                if self.stage is Stage.COOLING and self.state.search.is_pending:
                    self.run_seconds(1)
        return self

    def count_search_ends(self):
        return sum(decision.stop is not None for decision in self.list_effects(fx.RecordDecision))

    def prove_early_end(self):
        assert self.stage is Stage.ENDING
        return self.report_proofs(NODE).report_proofs()

    def finish_run(self, **probe):
        return self.run_until(Stage.CLEANING, Stage.ENDED, **probe).report_cleaned()

    def list_effects(self, kind):
        return [effect for effect in self.effects if isinstance(effect, kind)]

    def list_trials(self):
        return [decision.trial for decision in self.list_effects(fx.RecordDecision) if decision.trial]


def make_search(name="cpu", start="100%", **changes):
    """Build a CPU search. By default it starts at its ceiling, so that it has no rises."""
    return replace(make_cpu_search(4, HOLD_S, name, start), **changes)


def start_scenario(*phases, **plan_changes):
    return CapacityScenario(replace(make_short_plan(*phases or (make_search(),)), **plan_changes)).arm_guards()
