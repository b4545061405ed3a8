"""The `stressor pull` command."""

import os
import shlex
import signal
import sys
from collections.abc import Sequence
from functools import partial

import click

from stressor.access.config.settings import load_settings
from stressor.base import wire
from stressor.base.common.options import output_option, pull_secret_option
from stressor.base.common.parameters import Duration
from stressor.base.common.startup import announce_startup
from stressor.base.common.text import RULE, NextStep, format_next_step, format_row, render_json_document
from stressor.base.errors import ExitCode
from stressor.load.image.model import DEFAULT_PULL_LIMIT_S


@click.command()
@click.option("--inventory", help="Ansible inventory file (YAML). Default: $STRESSOR_INVENTORY.")
@click.option("--image", help="Load image. Default: the one that a run would use.")
@pull_secret_option
@click.option(
    "--host", multiple=True, metavar="NAME", help="Inventory host to pull on. Repeatable. Default: all workers."
)
@click.option(
    "--timeout",
    type=Duration(click.IntRange(1, 3600)),
    default=DEFAULT_PULL_LIMIT_S,
    show_default=True,
    help="Time limit per node, in seconds or like 5m; at most 1h.",
)
@output_option
def pull(
    inventory: str | None, image: str | None, pull_secret: str | None, host: tuple[str, ...], timeout: int, output: str
) -> None:
    """Pull the load image on each node, one at a time, and report how long it took.

    Exit codes: 0 every node has the image and nothing is left in the cluster; 4 otherwise, or unknown.

    \b
    Example:
      stressor pull --host worker-1
    """
    with announce_startup():
        from rich.console import Console

        from stressor.access.config.cli import get_global_flags, start_logging_best_effort
        from stressor.base.common.log import LogLevel
        from stressor.load.image.pull.display import PullDisplay
        from stressor.load.image.pull.service import prepare_pull, pull_under_lock
        from stressor.load.run.watch.terminal import is_interactive_terminal

    config = load_settings(os.environ, inventory_flag=inventory, flags=get_global_flags())
    puller, nodes = prepare_pull(config, image, host, timeout, pull_secret)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    # Log lines would overwrite the bar, and with -q the operator wants neither.
    has_bar = config.log_level is LogLevel.WARNING and is_interactive_terminal(sys.stderr, os.environ)
    as_json = output != "text"
    display = PullDisplay(len(nodes), partial(click.echo, err=as_json), Console(stderr=True) if has_bar else None)
    with start_logging_best_effort() as log:
        results, leftovers = pull_under_lock(puller, nodes, display, log.bind(run=puller.run))
    succeeded = sum(not result.problem for result in results)
    code = ExitCode.UNVERIFIED_HOSTS if leftovers or succeeded < len(results) else ExitCode.PASS
    if as_json:
        fields = {"image": puller.image, "nodes": [wire.to_dict(result) for result in results], "left": leftovers}
        next_command = f"kubectl delete namespace {puller.namespace}" if leftovers else None
        click.echo(render_json_document("unknown" if code else "pass", code, next_command, fields), nl=False)
    else:
        summary = f"{puller.image} started on {succeeded} of {len(results)} nodes"
        click.echo("\n".join((RULE, *format_row("IMAGE", summary))))
        if not leftovers:  # The display has already printed the command that removes them.
            failed = [result.host for result in results if result.problem]
            click.echo("\n".join(format_next_step(suggest_step_after_pull(failed, inventory, image))))
    sys.exit(int(code))


def suggest_step_after_pull(failed_hosts: Sequence[str], inventory: str | None, image: str | None) -> NextStep:
    given = (*(("--host", name) for name in failed_hosts), ("--inventory", inventory), ("--image", image))
    options = [arg for name, value in given if value for arg in (name, value)]
    if failed_hosts:
        return NextStep(shlex.join(("stressor", "pull", *options)), "fix the failures above")
    return NextStep(shlex.join(("stressor", "preflight", "--prepare", *options)))
