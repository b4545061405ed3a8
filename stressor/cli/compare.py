"""`stressor compare`: two runs, figure by figure."""

import click

from stressor.cli.output import table_output
from stressor.cli.stores import as_dict, past_run, store_option
from stressor.core import setups
from stressor.core.comparison import Change, upgrades
from stressor.core.comparison import compare as differences
from stressor.core.verdict import of_exit_code
from stressor.errors import ExitCode
from stressor.report.comparison import render
from stressor.report.document import document
from stressor.report.table import width_of


@click.command()
@click.argument("a")
@click.argument("b")
@store_option
@table_output
@click.pass_context
def compare(ctx: click.Context, a: str, b: str, store: str | None, output: str) -> None:
    """What run B measured otherwise than run A.

    A difference below the precision of the two values is none. One night against one other: whether
    it lasts, only more nights tell (stressor history show). Exit 6 where nothing can be compared.
    """
    before, after = past_run(a, store), past_run(b, store)
    found, moved = differences(before, after), upgrades(before, after)
    known = any(one.change is not Change.UNKNOWN for one in found)
    code = ExitCode.PASS if known else ExitCode.INCONCLUSIVE
    if output != "json":
        for line in render(before, after, found, moved, width_of(output)):
            click.echo(line)
    else:
        facts = {
            "a": before.run,
            "b": after.run,
            "upgrades": [as_dict(one) for one in moved],
            "setup": as_dict(setups.differences(before.setup, after.setup)),
            "figures": [{**as_dict(one), "ratio": one.ratio} for one in found],
        }
        click.echo(document(of_exit_code(code), code, "stressor history show", facts), nl=False)
    ctx.exit(code)
