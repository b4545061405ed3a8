import click

from stressor.cli.stores import load_run, record_to_dict, store_option
from stressor.cluster import config_snapshot
from stressor.common.options import table_output_option
from stressor.common.text import get_table_width, render_json_document
from stressor.common.verdict import exit_code_to_verdict
from stressor.core.comparison import DifferenceStatus, find_version_changes
from stressor.core.comparison import compare_runs as compare_runs
from stressor.errors import ExitCode
from stressor.report.comparison import render_comparison


@click.command("compare")
@click.argument("a")
@click.argument("b")
@store_option
@table_output_option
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
        for line in render_comparison(before, after, measurements, version_changes, get_table_width(output)):
            click.echo(line)
    else:
        payload = {
            "a": before.run,
            "b": after.run,
            "upgrades": [record_to_dict(entry) for entry in version_changes],
            "setup": record_to_dict(config_snapshot.diff_snapshots(before.config_snapshot, after.config_snapshot)),
            "figures": [{**record_to_dict(entry), "ratio": entry.ratio} for entry in measurements],
        }
        click.echo(render_json_document(exit_code_to_verdict(code), code, "stressor history show", payload), nl=False)
    ctx.exit(code)
