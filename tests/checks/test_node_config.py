"""The node-config preflight check: at most warnings, and the live configuration takes precedence."""

from stressor.checks.base import CheckLevel
from stressor.checks.node_config import judge
from stressor.core.member import Distro
from stressor.core.node_config import UPSTREAM, Kubelet, NodeConfig
from stressor.core.node_fixes import Origin

SYSCTLS = {"vm.overcommit_memory": 2, "vm.panic_on_oom": 0, "kernel.panic": 10}
BAD = NodeConfig(1, Kubelet({"nodefs.available": "5%"}), Origin(Distro.RKE2), 0, SYSCTLS)


def test_a_serious_remark_is_a_warning_with_its_fix_and_comes_first() -> None:
    found = judge("n1", BAD)
    assert {one.level for one in found} == {CheckLevel.PASS, CheckLevel.WARN}
    assert found[0].code == "eviction-hard-unsafe"
    assert "memory.available<100Mi" in found[0].remedy
    assert {(one.check, one.host) for one in found} == {("node-config", "n1")}


def test_i4_an_unknown_setting_is_said_to_be_unknown() -> None:
    (found,) = (one for one in judge("n1", BAD) if one.unknown)
    assert (found.level, found.code) == (CheckLevel.WARN, "kernel-panic-on-oops-unknown")


def test_what_runs_counts_more_than_what_the_files_say_now() -> None:
    live = Kubelet(UPSTREAM)
    assert not any("memory.available: " in one.text for one in judge("n1", BAD, live))
    assert any("evicts below memory.available" in one.text for one in judge("n1", BAD, live))


def test_a_host_without_a_kubelet_is_left_out() -> None:
    none = NodeConfig(0, problem="found 0 kubelets")
    assert [one.level for one in judge("db1", none)] == [CheckLevel.SKIP]
    unseen = NodeConfig(None, problem="found 0 kubelets")
    assert judge("db1", unseen)[0].unknown
