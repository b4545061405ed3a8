"""The PSI support probe: recorded output, and the script under the installed shells."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from stressor.track.psi.status import HostPsiSupport, build_support_query
from tests.support.paths import FIXTURE_DIR

RECORDED = FIXTURE_DIR / "psi_support"
SHELLS = {"sh": ["sh"], "dash": ["dash"], "bash": ["bash"], "busybox": ["busybox", "ash"]}


def build_frame(*lines: str) -> str:
    return "\n".join(("stressor-facts psi-support", *lines, "end psi-support", ""))


def test_host_with_psi_and_cgroup_v1_is_parsed() -> None:
    support = build_support_query().parse((RECORDED / "hybrid.txt").read_text())
    assert support is not None
    assert (support.built_in, support.off_by_default, support.boot) == (True, True, "1")
    assert (support.is_readable, support.cgroup) == (True, 1)


def test_eopnotsupp_is_recorded_as_a_read_error() -> None:
    support = build_support_query().parse((RECORDED / "refused.txt").read_text())
    assert support is not None
    assert support.read_errors == dict.fromkeys(("cpu", "io", "memory"), "Operation not supported")
    assert (support.is_readable, support.boot, support.cgroup) == (False, "", 2)


def test_the_last_boot_argument_counts() -> None:
    """OpenShift before 4.21 boots with psi=0, and a MachineConfig appends psi=1."""
    support = build_support_query().parse(build_frame("cmdline=read", "boot=0", "boot=1"))
    assert support is not None
    assert support.boot == "1"


def test_unset_config_option_differs_from_missing_config() -> None:
    without = build_support_query().parse(build_frame("config=# CONFIG_PSI is not set"))
    unknown = build_support_query().parse(build_frame())
    assert without is not None
    assert unknown is not None
    assert (without.built_in, unknown.built_in) == (False, None)


def test_i4_missing_facts_are_unknown() -> None:
    assert build_support_query().parse(build_frame()) == HostPsiSupport()
    assert build_support_query().parse("stressor-facts psi-support\nkernel=6.1\n") is None
    support = build_support_query().parse(build_frame("cpu=nonsense"))
    assert support is not None
    assert support.read_errors == {"cpu": "nonsense"}


@pytest.mark.parametrize("shell", [shell for shell in SHELLS if shutil.which(shell)])
def test_script_prints_a_complete_frame_and_no_errors(shell: str) -> None:
    result = subprocess.run(
        [*SHELLS[shell], *build_support_query().argv[1:]], capture_output=True, text=True, timeout=20, check=False
    )
    assert (result.stderr, result.returncode) == ("", 0)
    support = build_support_query().parse(result.stdout)
    assert support is not None
    assert support.kernel
    assert support.boot is not None


def test_the_script_is_clean_posix_sh() -> None:
    shellcheck = Path(sys.executable).parent / "shellcheck"
    checked = subprocess.run(
        [shellcheck, "-s", "sh", "-"], input=build_support_query().argv[2], capture_output=True, text=True, timeout=30
    )
    assert (checked.stdout, checked.returncode) == ("", 0)
