import click

from stressor.cli.output import table_output
from stressor.cli.stores import as_dict, past_run, store_option
from stressor.core import setups
from stressor.core.comparison import Change, upgrades
from stressor.core.comparison import compare as compare_runs
from stressor.core.verdict import of_exit_code
from stressor.errors import ExitCode
from stressor.report.comparison import render
from stressor.report.document import document
from stressor.report.table import width_of


@click.command("compare")
@click.argument("a")
@click.argument("b")
@store_option
@table_output
@click.pass_context
def compare(ctx: click.Context, a: str, b: str, store: str | None, output: str) -> None:
    """Compare the measurements of run B with those of run A.

    Differences within the uncertainty of the two values are ignored. To see whether a difference lasts, use `stressor
    history show`. Exits 6 if nothing can be compared.
    """
    before, after = past_run(a, store), past_run(b, store)
    found, moved = compare_runs(before, after), upgrades(before, after)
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
            "setup": as_dict(setups.diff_snapshots(before.setup, after.setup)),
            "figures": [{**as_dict(one), "ratio": one.ratio} for one in found],
        }
        click.echo(document(of_exit_code(code), code, "stressor history show", facts), nl=False)
    ctx.exit(code)
