"""What changed between the last good run and the first bad one."""

from dataclasses import replace

from stressor.base.common.ci import CiJob
from stressor.track.history.model import ComponentVersion, StoredRun
from stressor.track.history.run_diff import RunDiff, VersionChange, diff_runs
from tests.support.regression_history import NEW, OLD, SLOWER, build_nightly_run

GOOD, BAD = build_nightly_run(SLOWER - 1), build_nightly_run(SLOWER)


def _with_kubelets(run: StoredRun, *nodes: tuple[str, str]) -> StoredRun:
    return replace(run, versions=tuple(ComponentVersion(node, "kubelet", version) for node, version in nodes))


def test_diff_has_versions_and_ignores_run_specific_fields() -> None:
    assert diff_runs(GOOD, BAD) == RunDiff(
        (VersionChange("kubelet", OLD, NEW, ("node1", "node2")),),
        (f"{SLOWER - 1:040x}", f"{SLOWER:040x}"),
        plan_changed=False,
        versions_unknown=False,
    )
    assert diff_runs(GOOD, replace(GOOD, run="r9", started_unix_s=9.0)) == RunDiff(
        (), (), plan_changed=False, versions_unknown=False
    )


def test_diff_reports_stressor_version_and_plan() -> None:
    diff = diff_runs(GOOD, replace(GOOD, version="0.2", plan="77", job=CiJob()))
    assert diff == RunDiff(
        (VersionChange("stressor", "0.1", "0.2", ()),), (), plan_changed=True, versions_unknown=False
    )


def test_upgrade_by_node_replacement_is_detected() -> None:
    good = _with_kubelets(GOOD, ("a", OLD), ("b", OLD))
    diff = diff_runs(good, _with_kubelets(BAD, ("b", OLD), ("c", NEW), ("d", NEW), ("e", OLD)))
    assert diff.version_changes == (VersionChange("kubelet", OLD, NEW, ("c", "d")),)


def test_i4_missing_versions_are_unknown_not_changed() -> None:
    for pair in ((_with_kubelets(GOOD), BAD), (GOOD, _with_kubelets(BAD))):
        assert (diff_runs(*pair).version_changes, diff_runs(*pair).versions_unknown) == ((), True)
