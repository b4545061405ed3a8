"""The snippets that switch PSI work when pasted."""

import subprocess
from pathlib import Path

import pytest
import yaml

from stressor.base.common.text import WIDTH
from stressor.track.psi.render import PsiPlatform, render_switch_snippet

on_and_off = pytest.mark.parametrize("on", [True, False])


def list_commands(platform: PsiPlatform, *, on: bool) -> list[str]:
    return [line for line in render_switch_snippet(platform, on=on).splitlines() if not line.startswith("#")]


@on_and_off
def test_grub_snippet_keeps_existing_arguments(on: bool, tmp_path: Path) -> None:
    """It is appended, because the kernel uses the last psi= argument."""
    write = render_switch_snippet(PsiPlatform.GRUB, on=on).replace("/etc/default/grub.d", str(tmp_path / "d"))
    before = 'update-grub() { :; }; GRUB_CMDLINE_LINUX_DEFAULT="quiet psi=2"'
    script = f'{before}\n{write}\n. "$1"; echo "$GRUB_CMDLINE_LINUX_DEFAULT"'
    argv = ["bash", "-c", script, "bash", str(tmp_path / "d" / "90-psi.cfg")]
    result = subprocess.run(argv, capture_output=True, text=True, timeout=10, check=True)
    assert result.stdout == f"quiet psi=2 psi={int(on)}\n"


@on_and_off
def test_grubby_replaces_the_value(on: bool) -> None:
    assert list_commands(PsiPlatform.GRUBBY, on=on) == [f"grubby --update-kernel=ALL --args=psi={int(on)}"]


@on_and_off
def test_rpm_ostree_snippet_removes_the_opposite_value(on: bool) -> None:
    (line,) = list_commands(PsiPlatform.RPM_OSTREE, on=on)
    assert f"--delete-if-present=psi={int(not on)}" in line
    assert f"--append-if-missing=psi={int(on)}" in line


@on_and_off
def test_openshift_gets_a_machine_config(on: bool) -> None:
    manifest = yaml.safe_load(render_switch_snippet(PsiPlatform.OPENSHIFT, on=on))
    assert (manifest["kind"], manifest["spec"]) == ("MachineConfig", {"kernelArguments": [f"psi={int(on)}"]})


@on_and_off
def test_a_kubelet_gets_its_feature_gate(on: bool) -> None:
    assert yaml.safe_load(render_switch_snippet(PsiPlatform.KUBELET, on=on)) == {"featureGates": {"KubeletPSI": on}}


def test_a_gate_that_stops_a_kubelet_from_starting_is_named() -> None:
    """component-base refuses to change a locked gate or to set an unknown one."""
    off = " ".join(render_switch_snippet(PsiPlatform.KUBELET, on=False).replace("#", "").split())
    assert "From 1.36 on the gate is locked: a kubelet with `false` does not start" in off
    on = " ".join(render_switch_snippet(PsiPlatform.KUBELET, on=True).replace("#", "").split())
    assert "A kubelet older than 1.33 does not know this gate and fails to start with it" in on


def test_machine_config_sorts_after_openshifts_default() -> None:
    """The last MachineConfig by name wins, and OpenShift's 98-… sets psi=0."""
    name = yaml.safe_load(render_switch_snippet(PsiPlatform.OPENSHIFT, on=True))["metadata"]["name"]
    assert all(candidate > "98-" for candidate in (name, name.replace("worker", "master")))


@on_and_off
@pytest.mark.parametrize("platform", PsiPlatform)
def test_snippet_fits_80_columns(platform: PsiPlatform, on: bool) -> None:
    assert max(map(len, render_switch_snippet(platform, on=on).splitlines())) <= WIDTH
