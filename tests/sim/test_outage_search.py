"""A simulated ramp in which requests fail for a part of each hold, which leaves the median unchanged."""

import random
from dataclasses import dataclass, field, replace

import pytest

from stressor.controller import events as ev
from stressor.lab.simulation.latency import LatencyModel
from stressor.model import LoadResult, ProbeVerb, Verdict
from stressor.report.phases import collect_evidence
from stressor.workloads.registry import evaluate_phase
from tests.sim.test_search import LimitedCluster, list_cores, to_journal
from tests.support.ramp_plans import make_cpu_phase, make_cpu_ramp, make_search_plan

WRITES, READS = (ProbeVerb.WRITE,), (ProbeVerb.GET, ProbeVerb.LIST)


@dataclass(slots=True)
class FailingCluster(LimitedCluster):
    """From `limit_cores` on, `verbs` fail in these `seconds` after a step's load began."""

    verbs: tuple = WRITES
    seconds: range = range(0)
    began_s: dict = field(default_factory=dict)

    def _dispatch_event(self, event):
        if isinstance(event, ev.ProbeMeasured):
            if self.is_over_limit():
                self.began_s.setdefault(self._last_loads["cp"][0].index, self.at_s)
            if any(round(self.at_s - began_s) in self.seconds for began_s in self.began_s.values()):
                windows = [replace(w, counts=(), timeouts=3) if w.verb in self.verbs else w for w in event.windows]
                event = replace(event, windows=tuple(windows))
        LimitedCluster._dispatch_event(self, event)


@pytest.mark.parametrize(
    ("verbs", "seconds", "load_verdict", "cores", "bounds"),
    [
        pytest.param(WRITES, range(2, 13), Verdict.PASS, [2, 4, 3], (2, 3), id="writes"),
        pytest.param(READS, range(27, 42), Verdict.PASS, [2, 4, 3], (2, 3), id="reads, into the cool-down"),
        pytest.param(WRITES, range(2, 13), Verdict.UNKNOWN, [2, 4, 3], (2, 3), id="invalid load"),
        pytest.param(READS, range(2, 10), Verdict.PASS, [2, 4], (4, None), id="too short"),
    ],
)
def test_level_with_an_outage_is_bad_and_never_repeated(verbs, seconds, load_verdict, cores, bounds):
    plan = make_search_plan(make_cpu_phase(ramp=make_cpu_ramp(4, 4, 2, 6), hold_s=30.0, deadline_s=50.0))
    sim = FailingCluster(1, random.Random(1), plan, latency=LatencyModel(noise=0.05), limit_cores=3.0)
    sim.verbs, sim.seconds, sim.result = verbs, seconds, LoadResult("cp", load_verdict)
    sim.run()
    assert list_cores(sim) == cores
    (phase,) = collect_evidence(to_journal(sim))
    capacity = evaluate_phase(phase).capacity
    assert (capacity.carried, capacity.exceeded) == bounds
