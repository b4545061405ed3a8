import click

from stressor.cli.output import table_output
from stressor.cli.stores import load_run, record_to_dict, store_option
from stressor.core import setups
from stressor.core.comparison import DifferenceStatus, find_version_changes
from stressor.core.comparison import compare_runs as compare_runs
from stressor.core.verdict import of_exit_code
from stressor.errors import ExitCode
from stressor.report.comparison import render_comparison
from stressor.report.document import document
from stressor.report.table import width_of


@click.command("compare")
@click.argument("a")
@click.argument("b")
@store_option
@table_output
@click.pass_context
def compare_command(ctx: click.Context, a: str, b: str, store: str | None, output: str) -> None:
    """Compare the measurements of run B with those of run A.

    Differences within the uncertainty of the two values are ignored. To see whether a difference lasts, use `stressor
    history show`. Exits 6 if nothing can be compared.
    """
    before, after = load_run(a, store), load_run(b, store)
    measurements, version_changes = compare_runs(before, after), find_version_changes(before, after)
    is_comparable = any(entry.status is not DifferenceStatus.UNKNOWN for entry in measurements)
    code = ExitCode.PASS if is_comparable else ExitCode.INCONCLUSIVE
    if output != "json":
        for line in render_comparison(before, after, measurements, version_changes, width_of(output)):
            click.echo(line)
    else:
        payload = {
            "a": before.run,
            "b": after.run,
            "upgrades": [record_to_dict(entry) for entry in version_changes],
            "setup": record_to_dict(setups.diff_snapshots(before.config_snapshot, after.config_snapshot)),
            "figures": [{**record_to_dict(entry), "ratio": entry.ratio} for entry in measurements],
        }
        click.echo(document(of_exit_code(code), code, "stressor history show", payload), nl=False)
    ctx.exit(code)
