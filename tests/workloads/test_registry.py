"""The registry of workload kinds."""

import pkgutil

import stressor.workloads
from stressor.model import Verdict
from stressor.workloads.registry import WORKLOADS, evaluate_phase
from tests.support.phase_evidence import build_phase, build_step


def test_every_package_is_registered_under_its_name() -> None:
    packages = {module.name for module in pkgutil.iter_modules(stressor.workloads.__path__) if module.ispkg}
    assert sorted(workload.kind for workload in WORKLOADS) == sorted(packages - {"base"})


def test_phase_of_unknown_kind_is_checked_for_having_run() -> None:
    result = evaluate_phase(build_phase("from_a_later_version", [build_step(0, ("n1",))], []))
    assert (result.kind, result.verdict) == ("from_a_later_version", Verdict.PASS)
