"""`stressor crossover`: what a setting does, from a file of measurements. Touches nothing."""

import click

from stressor.cli.output import output_option
from stressor.cli.table_file import decimal_option, read_table_text
from stressor.config.experiment import parse_experiment
from stressor.core.crossover import judge
from stressor.report.crossover import as_json, exit_code, text
from stressor.tables.numbers import DecimalMark


@click.command()
@click.argument("file")
@click.option("--baseline", metavar="NAME", help="Of the two treatments; default: the file's first.")
@decimal_option
@output_option
@click.pass_context
def crossover(ctx: click.Context, file: str, baseline: str | None, decimal: DecimalMark | None, output: str) -> None:
    """What a setting does, measured on two groups of hosts that swapped it half-way.

    FILE (-: standard input) is CSV with the columns host, period (1 or 2), treatment, value and, if
    this was repeated, block; or JSON with these keys (docs/tables.md). Nothing is switched or
    measured here: `stressor psi crossover` does that for PSI, docs/crossover.md says how for
    anything else.

    Exit 0: it could show an effect, and the answer says whether it did. 6: it could not.
    """
    experiment = parse_experiment(file, read_table_text(file), baseline, decimal)
    found = judge(experiment.pairs)
    if output == "json":
        click.echo(as_json(experiment, found), nl=False)
    else:
        for line in text(experiment, found):
            click.echo(line)
    ctx.exit(int(exit_code(found)))
