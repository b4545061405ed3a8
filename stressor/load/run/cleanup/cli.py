"""The `stressor cleanup` command."""

import click

from stressor.base.common.options import output_option
from stressor.base.common.parameters import Duration, run_argument
from stressor.base.common.startup import announce_startup


@click.command()
@run_argument("ID of the run to clean up. Default: the latest run, if it has ended.")
@click.option("--suspend", is_flag=True, help="Only suspend the run's Jobs; do not connect to hosts.")
@click.option("--dry-run", is_flag=True, help="List what would be removed. Queries only the API.")
@click.option("--keep-lock", is_flag=True, hidden=True, help="Keep the cluster lock, which the run still needs.")
@click.option(
    "--timeout",
    type=Duration(),
    default=60,
    show_default=True,
    help="Time limit for API deletions, in seconds or like 2m.",
)
@output_option
def cleanup(run: str | None, suspend: bool, dry_run: bool, keep_lock: bool, timeout: float, output: str) -> None:
    """Remove what a run left in the cluster and on its hosts.

    Kills the run's load on each host first, and removes files only from hosts that are proven clean.
    Exits with 0 if nothing is left.

    \b
    Example:
      stressor cleanup
      stressor cleanup r4f09c2 --dry-run
    """
    with announce_startup():
        from stressor.access.config.cli import start_logging_best_effort
        from stressor.access.state.lookup import find_run_entry
        from stressor.load.run.cleanup import render, service

    if dry_run and suspend:
        raise click.UsageError("--dry-run cannot be combined with --suspend")
    if run is None:
        run = service.find_default_run()
    cluster, entry = find_run_entry(run)
    as_json = output == "json"
    if dry_run:
        objects = service.list_api_objects(entry, timeout)
        click.echo(render.format_preview(cluster, entry, objects, as_json=as_json), nl=False)
    elif suspend:
        jobs, pods = service.suspend_run(entry, timeout)
        click.echo(render.format_suspension(cluster, entry.run, jobs, pods, as_json=as_json), nl=False)
    else:
        with start_logging_best_effort() as log:
            result = service.clean_up_run(cluster, entry, timeout, log.bind(run=entry.run), keep_lock=keep_lock)
        click.echo(render.format_cleanup_json(result) if as_json else render.format_cleanup_text(result), nl=False)
        raise SystemExit(int(result.exit_code))
