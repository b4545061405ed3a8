"""`make test` runs the tiers that the machine can run, names the others, and fails for them in CI."""

import os
import re
import shutil
import subprocess
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from scripts import ROOT, tiers
from stressor.lab.errors import LabError, LabRefused

ALL_TARGETS = ["test-system", "test-serial", "test-etcd", "test-lab"]
NO_MEMORY = "this machine cannot run the lab:\n  2.0 GiB of memory available, 6 GiB needed: stop other programs"


@pytest.fixture
def machine(monkeypatch, tmp_path):
    """A machine that can run every tier, until a test changes it."""
    machine = SimpleNamespace(uid=0, apt_get="/usr/bin/apt-get", unshare_error="", lab_error=None)

    def run_probe(argv):
        return subprocess.CompletedProcess(argv, 1 if machine.unshare_error else 0, "", machine.unshare_error)

    def check_requirements(paths, is_cache_cold):
        if machine.lab_error:
            raise machine.lab_error

    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setenv("STRESSOR_CACHE", str(tmp_path))
    monkeypatch.setattr(tiers, "os", SimpleNamespace(geteuid=lambda: machine.uid))
    monkeypatch.setattr(tiers, "shutil", SimpleNamespace(which=lambda name: machine.apt_get))
    monkeypatch.setattr(tiers, "run_unchecked", run_probe)
    monkeypatch.setattr(tiers, "check_requirements", check_requirements)
    return machine


@pytest.fixture
def run_command(tmp_path):
    def run(command, *options):
        arguments = [command, str(tmp_path / "tiers.json"), *options]
        return CliRunner().invoke(tiers.main, arguments, catch_exceptions=False)

    return run


def test_machine_that_can_host_the_lab_runs_every_tier(machine, run_command):
    assert run_command("select").stdout.split() == ALL_TARGETS
    report = run_command("report", "--require-all")
    assert (report.exit_code, report.stdout) == (0, "PASS: all 5 tiers ran.\n")


@pytest.mark.parametrize(
    ("field", "value", "reason"),
    [
        ("uid", 1000, "need root, and this is uid 1000"),
        ("apt_get", None, "has no apt-get"),
        ("unshare_error", "unshare: Operation not permitted\n", "PID namespaces (unshare: Operation not permitted)"),
    ],
)
def test_system_problem_leaves_only_the_first_tier(machine, run_command, field, value, reason):
    setattr(machine, field, value)
    assert run_command("select").stdout.split() == []
    report = run_command("report")
    assert report.exit_code == 0
    assert report.stdout.startswith("INCOMPLETE: 1 of 5 tiers ran and passed.\nNot run: tiers 2 (test-system), 3 ")
    assert reason in report.stdout


def test_tier_that_was_skipped_is_reported_after_its_cause_is_gone(machine, run_command):
    machine.lab_error = LabRefused(NO_MEMORY)
    assert run_command("select").stdout.split() == ["test-system"]
    machine.lab_error = None

    report = run_command("report", "--require-all")

    assert report.exit_code == 1
    assert report.stdout.splitlines() == [
        "FAIL: 2 of 5 tiers ran and passed, but CI requires all.",
        "Not run: tiers 3 (test-serial), 4 (test-etcd), 5 (test-lab), because",
        "  this machine cannot run the lab:",
        "    2.0 GiB of memory available, 6 GiB needed: stop other programs",
    ]


def test_broken_check_is_an_error_and_no_reason_to_skip(machine, run_command):
    machine.lab_error = LabError("the check failed")
    with pytest.raises(LabError, match="the check failed"):
        run_command("select")
    assert run_command("report").exit_code == 2


def test_every_tier_of_the_makefile_is_listed():
    described = re.findall(r"(?m)^(test-\w+):.*## Tier (\d)", (ROOT / "Makefile").read_text())
    assert described == [("test-fast", "1"), *((tier.target, str(tier.number)) for tier in tiers.TIERS)]


@pytest.fixture
def run_in_checkout(tmp_path):
    """Run a command beside the real `test` recipe. Its steps only log their names, and fail if FAILING names them."""
    if shutil.which("make") is None:
        pytest.skip("make is not installed")
    for folder in (".ci", "scripts", ".venv/bin"):
        (tmp_path / folder).mkdir(parents=True)
    shutil.copy(ROOT / ".ci/run", tmp_path / ".ci/run")
    (tmp_path / "scripts/setup.sh").write_text('exit "${SETUP_CODE:-0}"\n')
    python = tmp_path / ".venv/bin/python"
    python.write_text(
        "#!/bin/sh\n"
        '[ "$3" != "$FAILING" ] || exit 1\n'
        'if [ "$3" = select ]; then echo "$TARGETS"; else echo "$3$5" >>log; fi\n'
    )
    python.chmod(0o755)
    # A later recipe replaces an earlier one.
    steps = f'check {" ".join(ALL_TARGETS)} lab-build:\n\t@echo $@:$(ONLY) >>log; test $@ != "$$FAILING"\n'
    (tmp_path / "Makefile").write_text(f"{(ROOT / 'Makefile').read_text()}\n{steps}")
    (tmp_path / "log").touch()

    def run(*argv, **variables):
        env = {"PATH": os.environ["PATH"], **variables}
        result = subprocess.run(argv, cwd=tmp_path, env=env, capture_output=True, timeout=30, check=False)
        return result.returncode, (tmp_path / "log").read_text().split()

    return run


def test_ci_script_runs_the_fixed_set_and_requires_every_tier(run_in_checkout):
    code, steps = run_in_checkout("bash", ".ci/run", TARGETS=" ".join(ALL_TARGETS))
    assert code == 0
    assert [step for step in steps if step.startswith("test-")] == [f"{target}:ci" for target in ALL_TARGETS]
    assert steps[-1] == "report--require-all"


@pytest.mark.parametrize(("ci", "report"), [("", "report"), ("false", "report"), ("true", "report--require-all")])
def test_make_goes_on_without_root_and_is_strict_in_ci(run_in_checkout, ci, report):
    assert run_in_checkout("make", "test", SETUP_CODE="3", CI=ci) == (0, ["check:", report])


@pytest.mark.parametrize(
    "variables", [{"SETUP_CODE": "100"}, {"FAILING": "check"}, {"FAILING": "select"}, {"FAILING": "test-system"}]
)
def test_failed_step_ends_make_without_a_report(run_in_checkout, variables):
    code, steps = run_in_checkout("make", "test", TARGETS="test-system", **variables)
    assert code == 2
    assert "report" not in steps
