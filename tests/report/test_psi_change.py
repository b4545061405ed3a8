"""The snippets that switch PSI work when pasted."""

import subprocess
from pathlib import Path

import pytest
import yaml

from stressor.report.lines import WIDTH
from stressor.report.psi_change import Platform, change

both = pytest.mark.parametrize("on", [True, False])


def commands(platform: Platform, *, on: bool) -> list[str]:
    return [one for one in change(platform, on=on).splitlines() if not one.startswith("#")]


@both
def test_grub_keeps_the_arguments_that_are_there(on: bool, tmp_path: Path) -> None:
    """It is appended, because the kernel uses the last psi= argument."""
    write = change(Platform.GRUB, on=on).replace("/etc/default/grub.d", str(tmp_path / "d"))
    before = 'update-grub() { :; }; GRUB_CMDLINE_LINUX_DEFAULT="quiet psi=2"'
    script = f'{before}\n{write}\n. "$1"; echo "$GRUB_CMDLINE_LINUX_DEFAULT"'
    argv = ["bash", "-c", script, "bash", str(tmp_path / "d" / "90-psi.cfg")]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=10, check=True)
    assert done.stdout == f"quiet psi=2 psi={int(on)}\n"


@both
def test_grubby_replaces_the_value(on: bool) -> None:
    assert commands(Platform.GRUBBY, on=on) == [f"grubby --update-kernel=ALL --args=psi={int(on)}"]


@both
def test_rpm_ostree_takes_the_other_value_away(on: bool) -> None:
    (line,) = commands(Platform.RPM_OSTREE, on=on)
    assert f"--delete-if-present=psi={int(not on)}" in line
    assert f"--append-if-missing=psi={int(on)}" in line


@both
def test_openshift_gets_a_machine_config(on: bool) -> None:
    found = yaml.safe_load(change(Platform.OPENSHIFT, on=on))
    assert (found["kind"], found["spec"]) == (
        "MachineConfig",
        {"kernelArguments": [f"psi={int(on)}"]},
    )


@both
def test_a_kubelet_gets_its_feature_gate(on: bool) -> None:
    assert yaml.safe_load(change(Platform.KUBELET, on=on)) == {"featureGates": {"KubeletPSI": on}}


def test_a_gate_that_stops_a_kubelet_from_starting_is_named() -> None:
    """component-base refuses to change a locked gate or to set an unknown one."""
    off = " ".join(change(Platform.KUBELET, on=False).replace("#", "").split())
    assert "From 1.36 on the gate is locked: a kubelet with `false` does not start" in off
    on = " ".join(change(Platform.KUBELET, on=True).replace("#", "").split())
    assert "A kubelet older than 1.33 does not know this gate and fails to start with it" in on


def test_the_machine_config_comes_after_openshifts_own() -> None:
    """The last MachineConfig by name wins, and OpenShift's 98-… sets psi=0."""
    name = yaml.safe_load(change(Platform.OPENSHIFT, on=True))["metadata"]["name"]
    assert all(one > "98-" for one in (name, name.replace("worker", "master")))


@both
@pytest.mark.parametrize("platform", Platform)
def test_it_fits_a_terminal(platform: Platform, on: bool) -> None:
    assert max(map(len, change(platform, on=on).splitlines())) <= WIDTH
