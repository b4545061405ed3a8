"""`stressor compare`: say whether one run is worse than another."""

from contextlib import nullcontext
from dataclasses import replace

import click

from stressor.base.common.options import table_output_option
from stressor.base.common.startup import announce_startup
from stressor.base.errors import ConfigError, HistoryError
from stressor.track.history.options import store_option
lazy from stressor.base.common.table import get_table_width
lazy from stressor.track.history.service import load_run, resolve_store_location, store_exists
lazy from stressor.track.history.store import open_store
lazy from stressor.track.regression.compare import compare_runs
lazy from stressor.track.regression.compare_render import render_comparison, render_comparison_json


@click.command("compare")
@click.argument("a", help="ID of the baseline run.")
@click.argument("b", help="ID of the run to compare with it.")
@click.option("--fail-if-worse", is_flag=True, help="Exit 8 if B is worse, and 6 if that cannot be told.")
@click.option("-v", "--verbose", is_flag=True, help="Show every measurement, and the settings that differ.")
@store_option
@table_output_option
@click.pass_context
def compare_command(
    ctx: click.Context, a: str, b: str, fail_if_worse: bool, verbose: bool, store: str | None, output: str
) -> None:
    """Say whether run B is worse than run A, and under which function.

    The stored runs before A show how much this cluster varies. Exits 6 if nothing can be compared.

    \b
    Example:
      stressor compare r85c974 rf4c44a --fail-if-worse
    """
    with announce_startup():
        location = resolve_store_location(store)
    try:
        with open_store(location) if store_exists(location) else nullcontext() as database:
            comparison = compare_runs(database, load_run(a, database, location), load_run(b, database, location))
    except HistoryError as error:
        try:
            comparison = compare_runs(None, load_run(a, None, location), load_run(b, None, location))
        except ConfigError:
            raise error from None
        # The earlier runs could have shown that B is worse, so this is never a pass (I11).
        comparison = replace(comparison, gaps=(*comparison.gaps, f"compared without the history: {error}"))
    code = comparison.get_exit_code(fail_if_worse=fail_if_worse)
    if output == "json":
        click.echo(render_comparison_json(comparison, code), nl=False)
    else:
        click.echo("\n".join(render_comparison(comparison, get_table_width(output), verbose=verbose)))
    ctx.exit(code)
