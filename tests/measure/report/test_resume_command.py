"""The command that resumes a run repeats its arguments, and has no placeholder."""

import pytest

from stressor.base.common.run_command import build_resume_command


@pytest.mark.parametrize(
    ("argv", "args"),
    [
        (
            ("/bin/stressor", "run", "my suite.yaml", "--inventory", "i.yaml"),
            "'my suite.yaml' --inventory i.yaml",
        ),
        (("stressor", "run", "--resume", "r1", "soak"), "soak"),
        (("stressor", "run", "soak", "--resume=r1"), "soak"),
        ((), "staging-full"),
    ],
)
def test_resume_command_repeats_the_arguments_of_the_run(argv, args):
    assert build_resume_command("r2", "staging-full", argv) == f"stressor run {args} --resume r2"


def test_resume_command_keeps_the_config_file():
    argv = ("/bin/stressor", "-c", "staging.yaml", "run", "soak")
    assert build_resume_command("r2", "soak", argv) == "stressor -c staging.yaml run soak --resume r2"
