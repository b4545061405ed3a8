"""Build the command that resumes a run from the command line in its journal."""

import shlex
from collections.abc import Iterator, Sequence


def build_resume_command(run: str, suite: str, argv: Sequence[str]) -> str:
    """Repeat the arguments of `stressor run`. If another command started the run, name its suite."""
    args = tuple(_drop_resume_option(argv[argv.index("run") + 1 :])) if "run" in argv else ()
    # Without a global option such as --config, the command could load another cluster.
    global_options = argv[1 : argv.index("run")] if "run" in argv else ()
    if "--" in args:
        # The command line of a detached run ends in `-- PHASEFILE`, and no option may follow that.
        return shlex.join(("stressor", *global_options, "run", "--resume", run, *args))
    return shlex.join(("stressor", *global_options, "run", *(args or (suite,)), "--resume", run))


def _drop_resume_option(args: Sequence[str]) -> Iterator[str]:
    for previous, arg in zip(("", *args), args, strict=False):
        if "--resume" not in (previous, arg.partition("=")[0]):
            yield arg
