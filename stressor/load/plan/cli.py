"""`stressor plan`: show what `stressor run` would do."""

import os
import sys
from pathlib import Path
from typing import Any

import click

from stressor.access.config.settings import ELECTION_TIMEOUT_S
from stressor.base.common.options import (
    churn_option,
    exclude_node_option,
    output_option,
    overrides_option,
    requirements_option,
    soak_for_option,
    stages_option,
    tolerate_silence_option,
)
from stressor.base.common.parameters import Duration, combine_options
from stressor.base.common.run_parameters import read_options
from stressor.base.common.startup import announce_startup
from stressor.load.plan.suites import PHASE_FILE, format_phase_file_argument

load_options = combine_options(
    soak_for_option, stages_option, churn_option, tolerate_silence_option, overrides_option, exclude_node_option
)
"""The options with which `plan`, `preflight` and `run` change a suite's load. Each is a field of RunOptions."""
election_timeout_option = click.option(
    "--election-timeout",
    "election_timeout_s",
    type=Duration(),
    help=f"etcd election timeout, in seconds or like 500ms. Default: {ELECTION_TIMEOUT_S:g}s.",
)


@click.command()
@click.argument(
    "phasefile", type=PHASE_FILE, help="A suite such as capacity (see run --help), a phase file, or a saved plan."
)
@click.option("--inventory", help="Ansible inventory (YAML). Default: $STRESSOR_INVENTORY or stressor.yaml.")
@click.option("--image", help="Load image. Default: stressor_load_image in the inventory.")
@election_timeout_option
@load_options
@requirements_option
@click.option("--phases", metavar="NAME,NAME", help="Plan only these phases, in file order.")
@click.option("--max-duration", metavar="DURATION", help="Refuse a plan whose worst case is longer than this, like 2h.")
@click.option("--levels-from", multiple=True, metavar="RUN", help="Set the soak load from the results of RUN.")
@click.option("--dry-run", type=click.Choice(["server"]), help="Also check the plan against the API (read-only).")
@click.option("--out", type=click.Path(path_type=Path), help="Save the plan to a file for `stressor run`.")
@click.option("--force", is_flag=True, help="Let --out replace an existing plan file.")
@click.option("-v", "--verbose", is_flag=True, help="Show every step, with its command, limits, gates and objects.")
@output_option
def plan(
    phasefile: Path, dry_run: str | None, out: Path | None, force: bool, verbose: bool, output: str, **_options: Any
) -> None:
    """Show what a run would do: its phases, nodes, risks and duration.

    Only --dry-run=server reads the API and, for ramps and relative levels, the load hosts' CPU and
    memory. It also finds out which optional phases can run. If a run would be refused, the exit code
    is 3 and no plan file is written. `stressor run` checks storage isolation before it starts.

    \b
    Example:
      stressor plan cpu --dry-run=server --out cpu.plan
    """
    with announce_startup():
        from stressor.load.plan.preview import preview_plan
        from stressor.load.plan.render import render_plan_json, render_plan_summary, render_plan_text
        from stressor.load.plan.service import load_plan_source

    options = read_options(click.get_current_context(), "plan", format_phase_file_argument(phasefile))
    source = load_plan_source(phasefile, options, os.environ)
    if dry_run is None:
        preview = preview_plan(source, options, fit_to_cluster=None, out=out, force=force)
    else:
        # Imported here because urllib3 opens a socket on import, and an offline plan must open none.
        from stressor.load.preflight.fit_service import fetch_unavailable_workers, fit_to_cluster

        if not source.is_saved_plan and (unavailable := fetch_unavailable_workers(source.inventory)):
            source = load_plan_source(phasefile, options, os.environ, unavailable_nodes=unavailable)
        preview = preview_plan(source, options, fit_to_cluster=fit_to_cluster, out=out, force=force)
    render_text = render_plan_text if verbose else render_plan_summary
    click.echo((render_plan_json if output == "json" else render_text)(preview), nl=False)
    sys.exit(int(preview.exit_code))
