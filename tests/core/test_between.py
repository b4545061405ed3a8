"""What changed between the last good run and the first bad one."""

from dataclasses import replace

from stressor.core.between import Between, between
from stressor.core.comparison import Upgrade
from stressor.core.past import Job, PastRun, Version
from tests.history.nights import NEW, OLD, SLOWER, night

GOOD, BAD = night(SLOWER - 1), night(SLOWER)


def _on(run: PastRun, *nodes: tuple[str, str]) -> PastRun:
    return replace(run, versions=tuple(Version(node, "kubelet", which) for node, which in nodes))


def test_the_node_difference_names_the_version_and_leaves_out_what_differs_every_night() -> None:
    assert between(GOOD, BAD) == Between(
        (Upgrade("kubelet", OLD, NEW, ("node1", "node2")),),
        (f"{SLOWER - 1:040x}", f"{SLOWER:040x}"),
        plan=False,
        unknown=False,
    )
    assert between(GOOD, replace(GOOD, run="r9", started_unix_s=9.0)) == Between((), (), plan=False, unknown=False)


def test_another_stressor_and_another_plan_are_told() -> None:
    found = between(GOOD, replace(GOOD, version="0.2", plan="77", job=Job()))
    assert found == Between((Upgrade("stressor", "0.1", "0.2", ()),), (), plan=True, unknown=False)


def test_a_cluster_that_is_upgraded_by_new_nodes_is_seen_to_be_upgraded() -> None:
    good = _on(GOOD, ("a", OLD), ("b", OLD))
    found = between(good, _on(BAD, ("b", OLD), ("c", NEW), ("d", NEW), ("e", OLD)))
    assert found.upgrades == (Upgrade("kubelet", OLD, NEW, ("c", "d")),)


def test_i4_versions_that_one_run_does_not_know_are_unknown_and_no_change() -> None:
    for pair in ((_on(GOOD), BAD), (GOOD, _on(BAD))):
        assert (between(*pair).upgrades, between(*pair).unknown) == ((), True)
