"""`stressor watch`: follow a run from its journal alone. It changes nothing and needs no API."""

import click

from stressor.base.common.startup import announce_startup


@click.command()
@click.argument("run", required=False, help="Run ID or path of a journal. Default: the latest run.")
@click.option("--once", is_flag=True, help="Print the current status and exit.")
@click.option("--exit-code", is_flag=True, help="Exit with the run's exit code, or 98 if the run has died.")
@click.option("--plain", is_flag=True, help="Print progress lines instead of the live screen.")
@click.option("--serve", is_flag=True, help="Also serve a live web page on localhost, at a secret URL.")
@click.option("--port", type=click.IntRange(0, 65535), default=0, help="Port for --serve. Default: any free port.")
@click.option(
    "-o",
    "--output",
    type=click.Choice(["text", "table", "wide", "jsonl"]),
    default="text",
    help="Output format. wide: every gate on every host. jsonl: one object per event.",
)
def watch(run: str | None, once: bool, exit_code: bool, plain: bool, serve: bool, port: int, output: str) -> None:
    """Follow a run until it ends. Ctrl-C exits without stopping the load.

    \b
    Example:
      stressor watch --serve
    """
    with announce_startup():
        from stressor.load.run.watch.service import WatchOptions, follow_run

    if once and (serve or exit_code or output == "jsonl"):
        raise click.UsageError("--once cannot be combined with --serve, --exit-code or -o jsonl")
    follow_run(run, WatchOptions(once, exit_code, plain, serve, port, output))
