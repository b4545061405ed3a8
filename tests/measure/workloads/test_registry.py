"""The registry of workload kinds."""

import pkgutil
from dataclasses import MISSING, fields

import pytest

import stressor.measure.workloads
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller.traits import KindTraits, LoadOrigin
from stressor.measure.registry import WORKLOADS, evaluate_phase
from stressor.measure.workloads.base.workload import Workload
from stressor.measure.workloads.catalog import LOADS
from tests.support.phase_evidence import build_phase, build_step


def test_every_package_is_registered_under_its_name() -> None:
    packages = {module.name for module in pkgutil.iter_modules(stressor.measure.workloads.__path__) if module.ispkg}
    assert sorted(workload.kind for workload in LOADS) == sorted(packages - {"base"})


def test_no_part_of_a_soak_writes_to_storage() -> None:
    """Storage isolation is enforced by the kind of a phase, so a part would evade it."""
    assert [load.kind for load in LOADS if load.soak_part and load.touches_storage] == []


def test_phase_of_unknown_kind_is_checked_for_having_run() -> None:
    result = evaluate_phase(build_phase("from_a_later_version", [build_step(0, ("n1",))], []))
    assert (result.kind, result.verdict) == ("from_a_later_version", Verdict.PASS)


def test_safety_traits_have_no_default() -> None:
    required = {field.name for field in (*fields(Workload), *fields(KindTraits)) if field.default is MISSING}
    assert required >= {"traits", "touches_storage", "writes_to_etcd", "origin"}


@pytest.mark.parametrize("workload", WORKLOADS, ids=lambda workload: workload.kind)
def test_traits_agree_with_the_rest_of_the_workload(workload: Workload) -> None:
    """The launcher picks a driver by the requirements, and the controller supervises the load by the traits."""
    needs, origin = workload.get_requirements({}), workload.traits.origin
    assert needs.on_host is (origin is not LoadOrigin.PODS)
    assert needs.from_here is (origin is LoadOrigin.API_REQUESTS)
    assert (workload.pacing is None) is (workload.traits.schedule_pods is None)
