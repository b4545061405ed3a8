"""The `stressor drill` commands."""

import sys
from pathlib import Path
from typing import Any

import click

from stressor.base.common.options import output_option, pull_secret_option
from stressor.base.common.startup import announce_startup


def _parse_export_path(_ctx: click.Context, _param: click.Parameter, value: str | None) -> Path | None:
    """Reject a missing directory, so that an unmounted USB stick does not become a file."""
    if value is not None and value.endswith("/") and not Path(value).is_dir():
        raise click.BadParameter(f"{value} is not a directory")
    return None if value is None else Path(value)


@click.group(invoke_without_command=True)
@click.option("--inventory", help="Ansible inventory file (YAML). Default: $STRESSOR_INVENTORY.")
@click.option("--host", "names", multiple=True, metavar="NAME", help="Test only this inventory host. Repeatable.")
@click.option(
    "--backstops", is_flag=True, help="Also test each backstop, the fence check and a real Job (about a minute)."
)
@click.option(
    "--export-sh",
    type=click.Path(),
    callback=_parse_export_path,
    metavar="PATH",
    help="Also write abort-CLUSTER.sh to PATH, for use on another machine.",
)
@pull_secret_option
@output_option
@click.pass_context
def drill(ctx: click.Context, /, **options: Any) -> None:
    """Test that load can be killed on every host.

    Starts a harmless canary process on each host and kills it in three ways: by the guard, over a new
    SSH connection, and with the abort script. Hosts that pass are recorded in the lifeline file;
    preflight requires that record.

    Exit codes: 0 all proven; 4 a test failed; 5 a run holds a host; 6 a test could not be run.

    \b
    Example:
      stressor drill --backstops
    """
    if ctx.invoked_subcommand is None:
        with announce_startup():
            from stressor.safety.drill.service import DrillOptions, run_drill

        sys.exit(int(run_drill(DrillOptions(**options))))
    elif any(options[name] for name in ("inventory", "names", "backstops", "export_sh", "pull_secret")):
        raise click.UsageError(f"put options after the subcommand: drill {ctx.invoked_subcommand} ...")


@drill.command("lifeline")
@click.option("--cluster", help="Cluster name. Required only if several have a lifeline file.")
@click.option("--inventory", help="Inventory to compare the lifeline file with. Default: $STRESSOR_INVENTORY.")
@output_option
def drill_lifeline(cluster: str | None, inventory: str | None, output: str) -> None:
    """Log in over every route in the lifeline file, as an abort would.

    Exit codes: 0 every route reaches root; 4 a route failed, or the file no longer matches the inventory.
    """
    with announce_startup():
        from stressor.safety.drill.lifeline import run_lifeline_drill

    sys.exit(int(run_lifeline_drill(cluster, inventory, output)))
