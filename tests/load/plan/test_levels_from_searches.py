"""`--levels-from` with a capacity run, on the built-in soaks."""

from dataclasses import replace

import pytest

from stressor.base.errors import Refused
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.outcomes import Verdict
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.service import apply_levels_from_reports
from stressor.measure.report.builder import build_report
from tests.support.paths import ROOT
from tests.support.search_runs import CORES, NO_DISK, build_search_journal, build_search_report

WORKERS = tuple(Host(name, (), frozenset({Role.WORKER})) for name in ("w-1", "w-2"))


def apply_levels(suite_name, report):
    inventory = Inventory("lab", WORKERS, bystanders_none_reason="none", load_image="image")
    suite = load_suite(ROOT / "phases" / f"{suite_name}.yaml", inventory=inventory)
    return apply_levels_from_reports([report], suite, "lab").phases[0].params


def add_answer(report, kind, unit, carried):
    cpu = report.phases[0]
    phase = replace(cpu, phase=f"{kind} search", kind=kind, capacity=replace(cpu.capacity, unit=unit, carried=carried))
    step = replace(report.steps[0], phase=phase.phase, nodes=("w-1", "w-2"))
    return replace(report, phases=(*report.phases, phase), steps=(*report.steps, step))


def test_soak_takes_half_of_the_answers_scaled_to_its_workers():
    report = build_report(build_search_journal("limited", unmeasured=[NO_DISK]))
    cpu, memory = (phase.capacity for phase in report.phases)
    assert apply_levels("soak", report) == {
        "cpu": f"{int(50 * cpu.carried / CORES)}%",
        "bytes": f"{int(50 * memory.carried / memory.available)}%",
    }


@pytest.mark.parametrize(
    ("kind", "unit", "carried", "param", "level"),
    [
        ("api_distributed", "requests/s", 390, "requests_per_s", 65),
        ("api_distributed", "requests/s", 2000, "requests_per_s", 100),
        ("api", "requests/s", 60, "requests_per_s", 10),
        ("pods_held", "pods", 84, "idle_pods", 42),
        ("disk", "IOPS", 455, "rate_iops", 20),
        ("pod_rate", "pods/s", 3, "idle_pods", 3),
    ],
)
def test_full_soak_takes_each_part_within_its_cap(kind, unit, carried, param, level):
    report = add_answer(build_search_report("limited"), kind, unit, carried)
    assert apply_levels("soak-full", report)[param] == level


def test_inconclusive_search_gives_no_level():
    report = build_search_report("limited")
    cpu, memory = report.phases
    params = apply_levels("soak", replace(report, phases=(replace(cpu, verdict=Verdict.UNKNOWN), memory)))
    assert (params["load"], "cpu" in params) == ("20%", False)
    assert params["bytes"].endswith("%")


@pytest.mark.parametrize("scenario", ["gate", "unhealthy"])
def test_stopped_or_failed_search_refuses_the_soak(scenario):
    with pytest.raises(Refused, match="cpu failed"):
        apply_levels("soak", build_search_report(scenario))
