"""The command that resumes a run repeats its arguments, and has no placeholder."""

import pytest

from stressor.base.common.run_options import build_resume_command


@pytest.mark.parametrize(
    ("argv", "args"),
    [
        (
            ("/bin/stressor", "run", "my suite.yaml", "--inventory", "i.yaml"),
            "'my suite.yaml' --resume r2 --inventory i.yaml",
        ),
        (("stressor", "run", "--resume", "r1", "soak"), "soak --resume r2"),
        (("stressor", "run", "soak", "--resume=r1"), "soak --resume r2"),
        ((), "staging-full --resume r2"),
        # As --detach of 0.5.0 wrote it, and with options that this release does not know.
        (("stressor", "run", "--reason=", "--for=4m30s", "--", "/a/soak.yaml"), "/a/soak.yaml --for 4m30s --resume r2"),
        (("stressor", "run", "--gone", "1", "soak", "--for", "1h", "--old"), "soak --for 1h --resume r2"),
        (("stressor", "run", "soak", "--output", "json"), "soak --resume r2"),
    ],
)
def test_resume_command_repeats_the_arguments_of_the_run(argv, args):
    assert build_resume_command("r2", "staging-full", argv) == f"stressor run {args}"


def test_resume_command_keeps_the_config_file():
    argv = ("/bin/stressor", "-c", "staging.yaml", "run", "soak")
    assert build_resume_command("r2", "soak", argv) == "stressor --config staging.yaml run soak --resume r2"
