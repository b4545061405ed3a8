"""Which requirement for container PSI is missing on a node."""

from dataclasses import replace

import pytest

from stressor.core.psi_status import RESOURCES, Fact, Kubelet, Says, Support, judge

YES, NO, UNKNOWN = Says.YES, Says.NO, Says.UNKNOWN
READ = dict.fromkeys(RESOURCES, "")
REFUSED = dict.fromkeys(RESOURCES, "Operation not supported")
GOOD = Support("6.1.0", True, False, "", READ, 2)
OFF = Support("5.14.0", True, True, "", REFUSED, 2)
KUBELET = Kubelet("v1.34.2", {}, (54, 40))


def fact(name: str, support: Support | str = GOOD, kubelet: Kubelet | str = KUBELET) -> Fact:
    (found,) = (one for one in judge("w-1", support, kubelet).facts if one.name == name)
    return found


def test_series_that_move_prove_it_all() -> None:
    found = judge("w-1", GOOD, KUBELET)
    assert (found.says, found.why) == (YES, None)
    assert {one.says for one in found.facts} == {YES}
    assert judge("w-1", "not reached: silent", KUBELET).says is YES


def test_a_kernel_that_refuses_the_read_has_to_be_booted_with_psi() -> None:
    found = judge("w-1", OFF, replace(KUBELET, series=(0, 0)))
    assert found.says is NO
    assert found.why is not None
    assert (found.why.name, "psi=1" in found.why.fix) == ("boot", True)
    assert "Operation not supported" in fact("files", OFF).text


@pytest.mark.parametrize(
    ("boot", "off_by_default", "state"),
    [
        ("1", True, YES),
        ("on", True, YES),
        ("0", False, NO),
        ("off", None, NO),
        ("", True, NO),
        ("", False, YES),
        ("", None, UNKNOWN),
        (None, True, UNKNOWN),
    ],
)
def test_what_a_boot_argument_means(boot: str | None, off_by_default: bool | None, says: Says) -> None:
    support = replace(OFF, boot=boot, off_by_default=off_by_default)
    assert fact("boot", support).says is says


def test_files_that_can_be_read_prove_kernel_and_boot() -> None:
    support = Support("4.18.0", None, None, None, READ, 2)
    assert (fact("kernel", support).says, fact("boot", support).says) == (YES, YES)
    assert fact("kernel", replace(support, unread=REFUSED)).says is UNKNOWN


@pytest.mark.parametrize(
    ("support", "name", "state"),
    [
        (replace(OFF, built_in=False), "kernel", NO),
        (replace(GOOD, unread={}), "files", UNKNOWN),
        (replace(GOOD, unread={**READ, "io": "Not supported"}), "files", NO),
        (replace(GOOD, unread={**READ, "io": "No such file or directory"}), "files", NO),
        (replace(GOOD, unread={**READ, "io": "Permission denied"}), "files", UNKNOWN),
        (replace(GOOD, cgroup=1), "cgroup", NO),
        (replace(GOOD, cgroup=None), "cgroup", UNKNOWN),
    ],
)
def test_each_thing_that_is_missing_is_named(support: Support, name: str, says: Says) -> None:
    assert fact(name, support).says is says


def test_nobody_is_told_to_boot_with_what_the_node_was_booted_with() -> None:
    """A kernel that has no PSI, and whose configuration cannot be read."""
    absent = dict.fromkeys(RESOURCES, "No such file or directory")
    support = Support("6.1.0", None, None, "1", absent, 2)
    assert fact("files", support).fix == "install a kernel with CONFIG_PSI=y"
    assert "psi=1" in fact("files", replace(support, boot="")).fix
    assert "psi=1" not in fact("files", replace(support, boot="", built_in=False)).fix


@pytest.mark.parametrize(
    ("version", "gates", "state"),
    [
        ("v1.32.9", {"AllAlpha": True}, NO),
        ("v1.33.1", {}, NO),
        ("v1.33.1", {"KubeletPSI": True}, YES),
        ("v1.33.1", {"AllAlpha": True, "AllBeta": False}, YES),
        ("v1.34.4+rke2r1", {}, YES),
        ("v1.34.4+rke2r1", {"AllAlpha": False}, YES),
        ("v1.35.0", {"KubeletPSI": False, "AllBeta": True}, NO),
        ("v1.35.0", {"AllBeta": False}, NO),
        ("v1.36.0", None, YES),
        ("v2.0.0", None, YES),
        ("", None, UNKNOWN),
    ],
)
def test_the_feature_gate_by_version(version: str, gates: dict[str, bool] | None, says: Says) -> None:
    assert fact("kubelet", kubelet=Kubelet(version, gates)).says is says


@pytest.mark.parametrize("version", ["v1.33.1", "v1.34.4", "v1.35.0"])
def test_i4_what_a_kubelet_does_by_default_says_nothing_of_this_one(version: str) -> None:
    silent = Kubelet(version, None, "this login may not get nodes/proxy")
    assert fact("kubelet", kubelet=silent).says is UNKNOWN
    assert judge("w-1", GOOD, silent).says is UNKNOWN
    assert fact("kubelet", kubelet=replace(silent, series=(54, 0))).says is YES


def test_a_kubelet_is_restarted_only_where_nothing_else_is_missing() -> None:
    none = replace(KUBELET, series=(0, 0))
    assert "restart" in fact("series", GOOD, none).fix
    assert fact("series", replace(GOOD, cgroup=1), none).fix == ""
    assert fact("series", "not reached: silent", none).fix == ""


def test_zeros_are_no_measurement() -> None:
    """kubernetes#136333: kubelets write them where the kernel measures nothing."""
    found = judge("w-1", replace(GOOD, cgroup=1), replace(KUBELET, series=(54, 0)))
    assert (found.says, found.facts[-1].says) == (NO, NO)
    assert "all zero" in found.facts[-1].text


def test_i4_a_node_of_which_nothing_forbids_it_is_unknown_until_series_were_seen() -> None:
    found = judge("w-1", GOOD, replace(KUBELET, series="this login may not get nodes/proxy"))
    assert (found.says, found.why and found.why.name) == (UNKNOWN, "series")
    assert judge("w-1", "not reached: silent", "no API").says is UNKNOWN
