"""The SELinux label of host_path. The facts are imitated; no enforcing host was recorded."""

import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.base.common.checks import CheckFinding, CheckLevel, ScriptOutput, evaluate_check
from stressor.base.model.hosts import Host
from stressor.lab.simulation.scenarios import NODES, make_plan
from stressor.load.preflight.checks.selinux import SelinuxCheck, build_checks
from tests.load.run.test_launcher import STEP

CHECK = SelinuxCheck({"w1": ("/srv/a b",)})


def evaluate_output(text: str) -> CheckFinding:
    (finding,) = evaluate_check(CHECK, ScriptOutput("w1", text, 0.0, 0.0))
    return finding


@pytest.mark.parametrize(
    ("facts", "level", "code"),
    [
        ("enforce=0", CheckLevel.PASS, ""),
        ("enforce=", CheckLevel.WARN, "selinux-mode-unknown"),
        ("enforce=1 confined=yes label=u:r:container_file_t:s0", CheckLevel.PASS, ""),
        ("enforce=1 confined=yes label=u:r:container_file_t:s0:c1,c2", CheckLevel.FAIL, "selinux-label-wrong"),
        ("enforce=1 confined=yes label=u:r:var_lib_t:s0", CheckLevel.FAIL, "selinux-label-wrong"),
        ("enforce=1 label=u:r:var_lib_t:s0", CheckLevel.WARN, "selinux-label-wrong"),
        ("enforce=1 confined=yes label=?", CheckLevel.WARN, "selinux-label-unknown"),
    ],
)
def test_label_is_evaluated(facts: str, level: CheckLevel, code: str) -> None:
    finding = evaluate_output("\n".join(("stressor-facts selinux", "path=/srv/a b", *facts.split(), "end selinux\n")))
    assert (finding.level, finding.code) == (level, code)


def test_script_reads_the_label_on_an_enforcing_host(tmp_path: Path) -> None:
    (tmp_path / "enforce").write_text("1")
    shell, option, script, *arguments = CHECK.build_command(Host("w1", ()))
    script = script.replace("/sys/fs/selinux", str(tmp_path))
    argv = (shell, option, f"stat() {{ echo u:r:var_t:s0; }}\n{script}", *arguments)
    finding = evaluate_output(subprocess.check_output(argv, text=True, timeout=10))
    assert finding.remedy.endswith("`chcon -t container_file_t -l s0 '/srv/a b'`")


def test_only_plans_with_a_host_path_are_checked() -> None:
    assert build_checks(None) == build_checks(make_plan(STEP)) == ()
    (check,) = build_checks(make_plan(replace(STEP, kind="disk", params={"host_path": "/srv"})))
    assert check.paths == dict.fromkeys(NODES, ("/srv",))
