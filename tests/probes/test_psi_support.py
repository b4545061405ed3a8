"""The PSI support probe: recorded output, and the script under the installed shells."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from stressor.core.psi_status import Support
from stressor.probes.psi_support import argv, parse

RECORDED = Path(__file__).parent / "fixtures" / "psi_support"
SHELLS = {"sh": ["sh"], "dash": ["dash"], "bash": ["bash"], "busybox": ["busybox", "ash"]}


def frame(*lines: str) -> str:
    return "\n".join(("stressor-facts psi-support", *lines, "end psi-support", ""))


def test_a_host_that_was_booted_with_psi_and_cgroup_v1() -> None:
    found = parse((RECORDED / "hybrid.txt").read_text())
    assert found is not None
    assert (found.built_in, found.off_by_default, found.boot) == (True, True, "1")
    assert (found.readable, found.cgroup) == (True, 1)


def test_files_that_are_there_and_refuse_the_read_with_errno_95() -> None:
    found = parse((RECORDED / "refused.txt").read_text())
    assert found is not None
    assert found.unread == dict.fromkeys(("cpu", "io", "memory"), "Operation not supported")
    assert (found.readable, found.boot, found.cgroup) == (False, "", 2)


def test_the_last_boot_argument_counts() -> None:
    """OpenShift before 4.21 boots with psi=0, and a MachineConfig appends psi=1."""
    found = parse(frame("cmdline=read", "boot=0", "boot=1"))
    assert found is not None
    assert found.boot == "1"


def test_a_kernel_without_the_option_is_told_from_one_without_a_configuration() -> None:
    without = parse(frame("config=# CONFIG_PSI is not set"))
    unknown = parse(frame())
    assert without is not None
    assert unknown is not None
    assert (without.built_in, unknown.built_in) == (False, None)


def test_i4_what_was_not_said_is_unknown() -> None:
    assert parse(frame()) == Support()
    assert parse("stressor-facts psi-support\nkernel=6.1\n") is None
    found = parse(frame("cpu=nonsense"))
    assert found is not None
    assert found.unread == {"cpu": "nonsense"}


@pytest.mark.parametrize("shell", [shell for shell in SHELLS if shutil.which(shell)])
def test_the_script_answers_whole_and_says_nothing_else(shell: str) -> None:
    done = subprocess.run([*SHELLS[shell], *argv()[1:]], capture_output=True, text=True, timeout=20, check=False)
    assert (done.stderr, done.returncode) == ("", 0)
    found = parse(done.stdout)
    assert found is not None
    assert found.kernel
    assert found.boot is not None


def test_the_script_is_clean_posix_sh() -> None:
    shellcheck = Path(sys.executable).parent / "shellcheck"
    checked = subprocess.run([shellcheck, "-s", "sh", "-"], input=argv()[2], capture_output=True, text=True, timeout=30)
    assert (checked.stdout, checked.returncode) == ("", 0)
