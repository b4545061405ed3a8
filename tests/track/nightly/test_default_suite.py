"""`stressor nightly` without a suite runs the suite `regression`."""

import sys

import pytest
from click.testing import CliRunner

from stressor.load.run.child_output import RunOutput
from stressor.track.nightly import service
from stressor.track.nightly.cli import nightly_command
from stressor.track.nightly.rerun import add_default_suite, build_rerun_phase_file, parse_rerun_options
from stressor.track.nightly.run_details import build_other_phases_command

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("args", "run_args"),
    [
        ("", "regression"),
        ("--pass-while-learning --confirm-within 30m", "regression"),
        ("--inventory smoke --phases pod-fill", "regression --inventory smoke --phases pod-fill"),
        ("-- --set api.hold=2m", "regression --set api.hold=2m"),
        ("smoke", "smoke"),
        ("--phases cpu smoke", "--phases cpu smoke"),
        ("--phases cpu mistyped.yaml", "--phases cpu mistyped.yaml"),
    ],
)
def test_the_default_suite_is_added_only_if_none_is_named(tmp_path, monkeypatch, args, run_args):
    started = []

    def build_refused_run(child_args):
        started.append(" ".join(child_args))
        return (sys.executable, "-S", "-c", "raise SystemExit(3)")

    monkeypatch.setattr(service, "build_run_command", build_refused_run)
    result = CliRunner().invoke(nightly_command, args.split(), env={"STRESSOR_STATE": str(tmp_path)})
    assert (result.exit_code, started) == (3, [run_args])


def test_the_rerun_and_the_advised_command_work_without_a_suite():
    run_args = add_default_suite(("--inventory", "lab.yaml"))
    options = parse_rerun_options(run_args, "30m")
    assert options.run_args == ("--inventory", "lab.yaml")
    assert "suite: regression-again" in build_rerun_phase_file(options.phasefile, ["pod-fill"])
    argv = ["stressor", "nightly", "--inventory", "lab.yaml"]
    command = build_other_phases_command(RunOutput(other_phases=("pod-fill",)), argv, run_args)
    assert command == "stressor nightly --inventory lab.yaml --phases pod-fill"
