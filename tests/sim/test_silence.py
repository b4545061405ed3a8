"""Simulated soaks with `--tolerate-silence`. `STRESSOR_SIM_SEEDS=0:5000` selects other or more seeds."""

import os
import random

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import StopReason
from stressor.engine.controller import effects as fx
from stressor.engine.controller import silence
from stressor.lab.simulation.cluster import InvariantViolation, SimFault
from tests.support.silent_soak import LinkCut, SilentSoak, create_silent_soak, make_soak_plan
from tests.support.simulations import run_seed

FIRST, LAST = (int(n) for n in os.environ.get("STRESSOR_SIM_SEEDS", "0:100").split(":"))
BATCH = 20
CI_SEEDS = 20
"""`make test` runs the seeds below this, and `make test-all` runs all."""
BATCHES = [pytest.param(first, marks=pytest.mark.ci if first < CI_SEEDS else ()) for first in range(FIRST, LAST, BATCH)]


@pytest.mark.slow
@pytest.mark.parametrize("first", BATCHES)
def test_no_seed_breaks_an_invariant(first: int) -> None:
    for seed in range(first, min(first + BATCH, LAST)):
        run_seed(seed, create_silent_soak(seed))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "mutant"),
    [
        ("SCRAPE_TIMEOUT_S", 60.0),
        ("RECONNECT_S", 10.0),
        ("MISSED_HEARTBEAT_S", 4.0),
        ("MEMBER_SIGNAL", "etcd_has_leader"),
        ("_has_observed_majority", lambda *_: True),
        ("list_current_gaps", lambda *_: []),
    ],
)
def test_checker_catches_a_loosened_rule(monkeypatch, name, mutant) -> None:
    def run_seeds() -> None:
        for seed in range(500):
            create_silent_soak(seed).run()

    monkeypatch.setattr(silence, name, mutant)
    with pytest.raises(InvariantViolation):
        run_seeds()


def run_soak(limit_s: float | None, **faults) -> SilentSoak:
    sim = SilentSoak(0, random.Random(0), make_soak_plan(limit_s, probe_rate_per_s=10.0), **faults)
    sim.run()
    return sim


def list_effects(sim: SilentSoak, kind: type) -> list:
    return [item for _, item in sim.history if isinstance(item, kind)]


@pytest.mark.parametrize("host", ["n1", "cp2"])
@pytest.mark.parametrize("delays_s", [(3.0, 0.0), (0.0, 2.5)])
def test_short_cuts_of_one_host_complete_only_with_the_option(host, delays_s) -> None:
    cuts = tuple(LinkCut(host, from_s, from_s + 8.0, *delays_s) for from_s in (15.0, 35.0, 60.0))
    sim = run_soak(15.0, cuts=cuts)
    assert sim.exit_code == ExitCode.PASS
    assert [gap.host for gap in list_effects(sim, fx.RecordSilence)] == [host] * 3
    assert run_soak(None, cuts=cuts).exit_code == ExitCode.BREACH


def test_cut_of_40_s_stops_the_run() -> None:
    (stop,) = list_effects(run_soak(15.0, cuts=(LinkCut("n1", 15.0, 55.0),)), fx.StopLoad)
    assert (stop.reason, stop.silent_hosts) == (StopReason.GUARD_LOST, ("n1",))


@pytest.mark.parametrize("fault", [{"faults": {SimFault.SLOW_FSYNC: 20.0}}, {"frozen_servers": {"cp": 20.0}}])
@pytest.mark.parametrize("cuts", [(), (LinkCut("n1", 17.0, 29.0),)])
def test_breach_or_frozen_server_stops_as_fast_as_without_the_option(fault, cuts) -> None:
    (expected,) = list_effects(run_soak(None, **fault), fx.StopLoad)
    (stop,) = list_effects(run_soak(15.0, cuts=cuts, **fault), fx.StopLoad)
    assert expected.breach is not None
    assert stop.breach == expected.breach
