"""`stressor crossover`: analyse a table of crossover measurements."""

import click

from stressor.base.common.options import output_option
from stressor.track.tables.model import DecimalMark
from stressor.track.tables.options import decimal_option, read_table_text
lazy from stressor.track.psi.crossover.analysis import analyze_crossover
lazy from stressor.track.psi.crossover.render import (
    get_crossover_exit_code,
    render_crossover_json,
    render_crossover_text,
)
lazy from stressor.track.psi.crossover.table import check_series, parse_experiment


@click.command("crossover")
@click.argument("file", help="CSV or JSON file of measurements; - for standard input.")
@click.option("--baseline", metavar="NAME", help="The treatment to compare against.  [default: the first in FILE]")
@decimal_option
@click.option(
    "--label", "labels", multiple=True, metavar="COLUMN", help="Average over the values of this column. Repeatable."
)
@output_option
@click.pass_context
def crossover(
    ctx: click.Context,
    file: str,
    baseline: str | None,
    decimal: DecimalMark | None,
    labels: tuple[str, ...],
    output: str,
) -> None:
    """Analyse an A/B crossover test of a host setting.

    FILE (- for standard input) is CSV or JSON with host, period (1 or 2), treatment, value and, for repeated
    experiments, block (`stressor docs result-files`). This command only reads the file. `stressor psi crossover` runs
    the experiment for PSI; see `stressor docs psi` for other settings.

    Exits with 0 if the experiment could detect an effect (the result says whether it did), else with 6.

    \b
    Example:
      stressor crossover measurements.csv --baseline psi=0
    """
    experiment = parse_experiment(file, read_table_text(file), baseline, decimal, labels)
    result = analyze_crossover(experiment.pairs)
    check_series(file, experiment, result)
    if output == "json":
        click.echo(render_crossover_json(experiment, result), nl=False)
    else:
        for line in render_crossover_text(experiment, result):
            click.echo(line)
    ctx.exit(int(get_crossover_exit_code(result)))
