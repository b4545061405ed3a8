"""`stressor nightly` without a suite runs the suite `regression`."""

import sys

import pytest
from click.testing import CliRunner

from stressor.base.common.run_options import RunOptions
from stressor.load.run.child_output import RunOutput
from stressor.track.nightly import service
from stressor.track.nightly.cli import nightly_command
from stressor.track.nightly.options import add_default_suite
from stressor.track.nightly.rerun import prepare_rerun
from stressor.track.nightly.run_details import build_other_phases_command

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("args", "run_args"),
    [
        ("", "regression"),
        ("--pass-while-learning --confirm-within 30m", "regression"),
        ("--inventory smoke --phases pod-fill", "regression --phases pod-fill --inventory smoke"),
        ("-- --set api.hold=2m", "regression --set api.hold=2m"),
        ("smoke", "smoke"),
        ("--phases cpu smoke", "smoke --phases cpu"),
        ("--phases cpu mistyped.yaml", "mistyped.yaml --phases cpu"),
    ],
)
def test_the_default_suite_is_added_only_if_none_is_named(tmp_path, monkeypatch, args, run_args):
    started = []

    def build_refused_run(options):
        started.append(" ".join(options.list_arguments("run")))
        return (sys.executable, "-S", "-c", "raise SystemExit(3)")

    monkeypatch.setattr(service, "build_run_command", build_refused_run)
    result = CliRunner().invoke(nightly_command, args.split(), env={"STRESSOR_STATE": str(tmp_path)})
    assert (result.exit_code, started) == (3, [run_args])


def test_the_rerun_and_the_advised_command_work_without_a_suite(tmp_path):
    options = RunOptions(inventory="lab.yaml")
    again = prepare_rerun(add_default_suite(options), "r1", ["pod-fill"], tmp_path / "again.yaml")
    assert again.inventory == "lab.yaml"
    assert "suite: regression-again" in (tmp_path / "again.yaml").read_text()
    command = build_other_phases_command(RunOutput(other_phases=("pod-fill",)), options)
    assert command == "stressor nightly --phases pod-fill --inventory lab.yaml"
