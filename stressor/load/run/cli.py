"""The `stressor run` command."""

import os
import sys
from pathlib import Path
from typing import Any

import click

from stressor.base.common.options import (
    output_option,
    pull_secret_option,
    requirements_option,
)
from stressor.base.common.parameters import Duration
from stressor.base.common.run_parameters import read_options
from stressor.base.common.startup import announce_startup
from stressor.load.plan.cli import election_timeout_option, load_options
from stressor.load.plan.suites import PHASE_FILE, format_phase_file_argument, format_suite_tables
from stressor.measure.notify.options import notify_option

# click does not wrap a paragraph that begins with \b.
_SUITE_TABLES = "\n\n".join(f"\b\n{table}" for table in format_suite_tables())
_HELP = f"""\
Run a load test, and stop it over SSH if a limit is breached.

\b
Example:
  stressor run capacity
  stressor run capacity --phases cpu --reason "kernel upgrade"
  stressor run soak --for 8h

{_SUITE_TABLES}

Guards are armed on the hosts before any Job starts. A saved plan is refused if its inputs have changed.

To stop the load, press Ctrl-C, or run `stressor abort` in any terminal.
"""


@click.command(help=_HELP)
@click.argument("phasefile", type=PHASE_FILE, help="A suite from the list above, a phase file, or a saved plan.")
@click.option("--inventory", help="Ansible inventory file (YAML). Default: $STRESSOR_INVENTORY.")
@click.option("--image", help="Load image. Default: the inventory's stressor_load_image.")
@pull_secret_option
@click.option("--reason", default="", help="Reason for the run, recorded in the journal.")
@click.option(
    "--accept-unknown-storage",
    metavar="REASON",
    help="Allow disk load although storage isolation from etcd is unverified. State why it is safe.",
)
@click.option(
    "--accept", multiple=True, metavar="CHECK=REASON", help="Start although this preflight check fails. Repeatable."
)
@election_timeout_option
@load_options
@click.option("--phases", metavar="NAME,NAME", help="Run only these phases, in file order.")
@click.option(
    "--max-duration", metavar="DURATION", help="Refuse to start if the worst case is longer than this, like 2h."
)
@click.option(
    "--levels-from", multiple=True, metavar="RUN", help="Set the soak load from the results of RUN. Repeatable."
)
@click.option(
    "--resume",
    metavar="RUN",
    help="Continue after the last phase that RUN started, or finish its stopped soak if it had --for.",
)
@requirements_option
@notify_option
@click.option("-d", "--detach", is_flag=True, help="Run in the background; return once the guards are armed.")
@click.option("--plain", is_flag=True, help="Print progress lines instead of the live screen.")
@click.option("-v", "--verbose", is_flag=True, help="Also show the guards' settings, and routine proofs and results.")
@output_option
@click.option(
    "--debug-hang-after", type=Duration(), hidden=True, help="For tests: hang the event loop after this time."
)
@click.pass_context
def run(ctx: click.Context, /, phasefile: Path, output: str, **_options: Any) -> None:
    with announce_startup():
        from stressor.load.run.context import RunContext
        from stressor.load.run.detach import DETACHED_VARIABLE, run_detached
        from stressor.load.run.service import run_suite

    options = read_options(ctx, "run", format_phase_file_argument(phasefile))
    # The background process has the same options, so that the commands which it prints keep --detach.
    if options.detach and DETACHED_VARIABLE not in os.environ:
        sys.exit(run_detached(options, as_json=output == "json"))
    sys.exit(run_suite(RunContext(phasefile, options, output)))
