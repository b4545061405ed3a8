"""The `stressor unlock` command."""

import sys

import click

from stressor.base.common.options import output_option
from stressor.base.common.startup import announce_startup


@click.command()
@click.argument("run", help="ID of the run that holds the lock.")
@click.option("--inventory", help="Inventory of the cluster. Needed if the run was started on another machine.")
@output_option
def unlock(run: str, inventory: str | None, output: str) -> None:
    """Release the cluster lock that RUN left behind, if the run is proven to be over.

    Exit codes: 0 the lock is free; 4 a host or the API did not answer, or load is not proven dead;
    5 RUN is still active, or another run holds the lock.

    \b
    Example:
      stressor unlock r4f09c2
    """
    with announce_startup():
        from stressor.load.run.unlock.render import format_unlock_json, format_unlock_text
        from stressor.load.run.unlock.service import unlock_run

    host_locks, result = unlock_run(run, inventory)
    if output == "json":
        click.echo(format_unlock_json(run, host_locks, result), nl=False)
    else:
        click.echo("\n".join(format_unlock_text(run, host_locks, result)))
    sys.exit(int(result.code))
