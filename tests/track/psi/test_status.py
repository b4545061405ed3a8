"""Which requirement for container PSI is missing on a node."""

from dataclasses import replace

import pytest

from stressor.track.psi.status import (
    RESOURCES,
    HostPsiSupport,
    KubeletPsiState,
    PsiCheck,
    PsiState,
    evaluate_psi_status,
)

YES, NO, UNKNOWN = PsiState.YES, PsiState.NO, PsiState.UNKNOWN
READ = dict.fromkeys(RESOURCES, "")
REFUSED = dict.fromkeys(RESOURCES, "Operation not supported")
GOOD = HostPsiSupport("6.1.0", True, False, "", READ, 2)
OFF = HostPsiSupport("5.14.0", True, True, "", REFUSED, 2)
KUBELET = KubeletPsiState("v1.34.2", {}, (54, 40))


def get_check(name: str, support: HostPsiSupport | str = GOOD, kubelet: KubeletPsiState | str = KUBELET) -> PsiCheck:
    (check,) = (item for item in evaluate_psi_status("w-1", support, kubelet).checks if item.name == name)
    return check


def test_nonzero_series_prove_that_psi_works() -> None:
    status = evaluate_psi_status("w-1", GOOD, KUBELET)
    assert (status.state, status.cause) == (YES, None)
    assert {item.state for item in status.checks} == {YES}
    assert evaluate_psi_status("w-1", "not reached: silent", KUBELET).state is YES


def test_unsupported_read_suggests_booting_with_psi() -> None:
    status = evaluate_psi_status("w-1", OFF, replace(KUBELET, series=(0, 0)))
    assert status.state is NO
    assert status.cause is not None
    assert (status.cause.name, "psi=1" in status.cause.fix) == ("boot", True)
    assert "Operation not supported" in get_check("files", OFF).text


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
def test_boot_argument_and_kernel_default_decide_the_boot_check(
    boot: str | None, off_by_default: bool | None, state: PsiState
) -> None:
    support = replace(OFF, boot=boot, off_by_default=off_by_default)
    assert get_check("boot", support).state is state


def test_files_that_can_be_read_prove_kernel_and_boot() -> None:
    support = HostPsiSupport("4.18.0", None, None, None, READ, 2)
    assert (get_check("kernel", support).state, get_check("boot", support).state) == (YES, YES)
    assert get_check("kernel", replace(support, read_errors=REFUSED)).state is UNKNOWN


@pytest.mark.parametrize(
    ("support", "name", "state"),
    [
        (replace(OFF, built_in=False), "kernel", NO),
        (replace(GOOD, read_errors={}), "files", UNKNOWN),
        (replace(GOOD, read_errors={**READ, "io": "Not supported"}), "files", NO),
        (replace(GOOD, read_errors={**READ, "io": "No such file or directory"}), "files", NO),
        (replace(GOOD, read_errors={**READ, "io": "Permission denied"}), "files", UNKNOWN),
        (replace(GOOD, cgroup=1), "cgroup", NO),
        (replace(GOOD, cgroup=None), "cgroup", UNKNOWN),
    ],
)
def test_each_missing_requirement_is_reported(support: HostPsiSupport, name: str, state: PsiState) -> None:
    assert get_check(name, support).state is state


def test_psi_1_is_not_suggested_if_it_cannot_help() -> None:
    """A kernel that has no PSI, and whose configuration cannot be read."""
    absent = dict.fromkeys(RESOURCES, "No such file or directory")
    support = HostPsiSupport("6.1.0", None, None, "1", absent, 2)
    assert get_check("files", support).fix == "install a kernel with CONFIG_PSI=y"
    assert "psi=1" in get_check("files", replace(support, boot="")).fix
    assert "psi=1" not in get_check("files", replace(support, boot="", built_in=False)).fix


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
def test_feature_gate_state_depends_on_version_and_config(
    version: str, gates: dict[str, bool] | None, state: PsiState
) -> None:
    assert get_check("kubelet", kubelet=KubeletPsiState(version, gates)).state is state


@pytest.mark.parametrize("version", ["v1.33.1", "v1.34.4", "v1.35.0"])
def test_i4_unreadable_kubelet_config_is_unknown_not_default(version: str) -> None:
    silent = KubeletPsiState(version, None, "this login may not get nodes/proxy")
    assert get_check("kubelet", kubelet=silent).state is UNKNOWN
    assert evaluate_psi_status("w-1", GOOD, silent).state is UNKNOWN
    assert get_check("kubelet", kubelet=replace(silent, series=(54, 0))).state is YES


def test_kubelet_restart_is_suggested_only_if_all_else_passes() -> None:
    none = replace(KUBELET, series=(0, 0))
    assert "restart" in get_check("series", GOOD, none).fix
    assert get_check("series", replace(GOOD, cgroup=1), none).fix == ""
    assert get_check("series", "not reached: silent", none).fix == ""


def test_all_zero_series_fail() -> None:
    """kubernetes#136333: kubelets write them where the kernel measures nothing."""
    status = evaluate_psi_status("w-1", replace(GOOD, cgroup=1), replace(KUBELET, series=(54, 0)))
    assert (status.state, status.checks[-1].state) == (NO, NO)
    assert "all zero" in status.checks[-1].text


def test_i4_node_is_unknown_until_series_are_seen() -> None:
    status = evaluate_psi_status("w-1", GOOD, replace(KUBELET, series="this login may not get nodes/proxy"))
    assert (status.state, status.cause and status.cause.name) == (UNKNOWN, "series")
    assert evaluate_psi_status("w-1", "not reached: silent", "no API").state is UNKNOWN
