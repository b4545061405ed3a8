"""The lab raises the machine's limits, and restores only its own changes of this boot."""

import pytest

from stressor.lab import down, kernel_settings
from stressor.lab.errors import LabError
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.state import LabRecord, LabState, read_boot_id

DEBIAN_LIMITS = {"fs/inotify/max_user_instances": 128, "fs/inotify/max_user_watches": 60_000, "fs/file-max": 2**63 - 1}
INSTANCES = "fs/inotify/max_user_instances"


@pytest.fixture
def sysctl_dir(tmp_path, monkeypatch):
    folder = tmp_path / "sys"
    (folder / "fs/inotify").mkdir(parents=True)
    for name, value in DEBIAN_LIMITS.items():
        (folder / name).write_text(f"{value}\n")
    monkeypatch.setattr(kernel_settings, "SYSCTL_DIR", folder)
    return folder


@pytest.fixture
def paths(tmp_path):
    return resolve_lab_paths({"STRESSOR_STATE": str(tmp_path / "state"), "STRESSOR_CACHE": str(tmp_path / "cache")})


@pytest.fixture
def state(paths):
    return LabState(paths.state_file, LabRecord(read_boot_id(), "starting"))


def read_limits(sysctl_dir):
    return {name: int((sysctl_dir / name).read_text()) for name in DEBIAN_LIMITS}


def test_low_limits_are_raised_and_reported(state, sysctl_dir):
    lines = []
    kernel_settings.raise_limits(state, lines.append)
    assert read_limits(sysctl_dir)[INSTANCES] >= 2 * 110 * 7, "two for each pod of the largest lab"
    assert len(lines) == 2
    assert "fs.inotify.max_user_instances" in lines[0]


def test_higher_limit_is_not_lowered(state, sysctl_dir):
    (sysctl_dir / INSTANCES).write_text("100000\n")
    kernel_settings.raise_limits(state, print)
    assert read_limits(sysctl_dir)[INSTANCES] == 100_000


def test_down_restores_from_the_state_file_alone(state, paths, sysctl_dir):
    kernel_settings.raise_limits(state, print)
    kernel_settings.raise_limits(LabState.load(paths.state_file), print)
    assert read_limits(sysctl_dir) != DEBIAN_LIMITS
    assert down.take_down(paths, print)
    assert read_limits(sysctl_dir) == DEBIAN_LIMITS


def test_down_keeps_a_limit_that_the_user_set_meanwhile(state, paths, sysctl_dir):
    kernel_settings.raise_limits(state, print)
    (sysctl_dir / INSTANCES).write_text("300\n")
    down.take_down(paths, print)
    assert read_limits(sysctl_dir) == {**DEBIAN_LIMITS, INSTANCES: 300}


def test_down_after_a_reboot_restores_nothing(state, paths, sysctl_dir):
    """The machine's own configuration may have set the same values at boot."""
    kernel_settings.raise_limits(state, print)
    at_boot = read_limits(sysctl_dir)
    state.update(boot_id="an earlier boot")
    down.take_down(paths, print)
    assert read_limits(sysctl_dir) == at_boot


def test_root_controllers_are_recorded_once(state, paths):
    state.append("root_controllers")
    state.append("root_controllers", "cpu", "io")
    state.append("root_controllers", "io")
    assert LabState.load(paths.state_file).record.root_controllers == ("cpu", "io")


def test_limit_is_not_raised_if_its_original_cannot_be_recorded(tmp_path, sysctl_dir):
    (tmp_path / "file").touch()
    state = LabState(tmp_path / "file/lab.json", LabRecord(read_boot_id(), "starting"))
    with pytest.raises(LabError):
        kernel_settings.raise_limits(state, print)
    assert read_limits(sysctl_dir) == DEBIAN_LIMITS
