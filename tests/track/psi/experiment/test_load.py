"""The suite `psi-containers`, and what `psi experiment --load` takes from its run."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from stressor.access.kube.capacity import FreeResources
from stressor.access.prometheus.query import TimeSpan
from stressor.base.model.plans import RampRange
from stressor.load.plan.level_summary import render_level_rows
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.service import make_plan
from stressor.load.plan.suites import resolve_phase_file
from stressor.load.run.child_output import RunOutput, decode_output
from stressor.load.run.child_process import ChildRunResult
from stressor.measure.report.results.phases import get_phase_spans
from stressor.measure.workloads.base.scaling import UsableResources
from stressor.measure.workloads.pods_held import spec
from stressor.track.psi.experiment import service
from tests.load.plan.test_overview import INVENTORY
from tests.support.inventories import load_inventory
from tests.support.journals import build_journal
from tests.support.paced_cluster import PacedRun, plan_paced_phase


@pytest.mark.parametrize(("slots", "pods"), [(110, 176), (400, 500)])
def test_plan_has_500_pods_or_80_percent_of_the_free_slots(tmp_path, slots, pods):
    (tmp_path / "inventory.yaml").write_text(INVENTORY)
    inventory = load_inventory(tmp_path / "inventory.yaml")
    suite = load_suite(resolve_phase_file("psi-containers"), inventory=inventory)
    usable = dict.fromkeys(("w1", "w2"), UsableResources(free=FreeResources(4.0, 2**34, slots)))
    (step,) = make_plan(suite, inventory, run="r", image="i", election_timeout_s=1.0, usable=usable).steps
    assert f"holds {pods} pods in total" in " ".join(" ".join(render_level_rows(suite.phases, usable)).split())
    assert spec.build_schedule(step).jobs == pods


def test_total_is_refused_in_a_search():
    plan = plan_paced_phase(
        "pods_held", params={"max_total_pods": 7}, ramp_range=RampRange(ceiling="80%", growth="25%")
    )
    assert "cannot be used with `ramp`" in next(spec.validate_plan(plan, None))


def test_total_is_held_exactly_and_the_span_begins_when_all_are_ready():
    run = PacedRun("pods_held", params={"held_pods": 10, "max_total_pods": 7}).run_to_end()
    result = run.evaluate()
    assert (result.verdict, result.measured) == ("pass", "3 Ready pods held per worker (n1, n2), 7 in total")
    journal = build_journal(run.items)
    (span,) = get_phase_spans(journal)
    assert span.from_unix_s - journal.header.anchor_unix_s >= max(run.api.starts_s)
    assert span.length_s == pytest.approx(20.0)


def test_period_keeps_what_its_load_held(monkeypatch):
    child = ChildRunResult(
        0, "r1", 1.0, report=decode_output(RunOutput, {"phases": [{"measured": "other"}, {"measured": "500 in total"}]})
    )
    monkeypatch.setattr(service, "_run_load", lambda *_: child)
    monkeypatch.setattr(service, "resolve_span", lambda name, run: TimeSpan(name, 0.0, 1.0))
    loads = {}
    service._observe_period(Mock(), SimpleNamespace(settle_s=0.0, load="psi-containers"), loads, "before")
    assert loads == {"before": "500 in total"}
