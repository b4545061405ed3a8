"""`stressor nightly`: run a suite and report regressions against its history."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from stressor.base.common.options import output_option
from stressor.base.common.run_parameters import read_options
from stressor.base.common.startup import announce_startup
from stressor.measure.notify.options import notify_option
from stressor.track.history.options import store_option
from stressor.track.nightly.options import DEFAULT_SUITE, RERUN_OPTION, add_default_suite, metrics_options
from stressor.track.regression.options import ack_option, html_option, rule_options


class _NotifyingCommand(click.Command):
    """Also sends the usage errors that Click finds before the command runs."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, list(args))
        except click.UsageError:
            parser = notify_option(click.Command(self.name))
            context = parser.make_context(self.name, list(args), ignore_unknown_options=True, resilient_parsing=True)
            path = context.params["notify"]
            # Without a parent, another command only validates these arguments, as `manifests` does.
            if ctx.parent is None or not isinstance(path, str):
                raise
            from stressor.track.nightly.notifier import Notifier

            with Notifier.from_file(path).report_early_exit(args):
                raise


@click.command("nightly", cls=_NotifyingCommand, context_settings={"ignore_unknown_options": True})
@click.argument(
    "run_args",
    nargs=-1,
    type=click.UNPROCESSED,
    metavar="[PHASEFILE|PLAN] [RUN OPTION]...",
    help=f"Suite, phase file or saved plan (default: {DEFAULT_SUITE}), then any options of `stressor run`.",
)
@metrics_options
@notify_option
@click.option("--notify-test", is_flag=True, help="Only send a test message to the webhooks of --notify. No load.")
@rule_options
@ack_option
@click.option(
    RERUN_OPTION,
    metavar="DURATION",
    help="Rerun the phases with a suspected regression, if they fit within this time, like 30m.",
)
@click.option(
    "--pass-while-learning",
    is_flag=True,
    help="Exit 0 instead of 6 on the first night, and for times that cannot be told before the cluster's variation is"
    " known. Failed runs still fail.",
)
@html_option
@click.option("--junit", metavar="FILE", help="Also write a JUnit report.")
@click.option("--markdown", metavar="FILE", help='Append a Markdown summary, for example to "$GITHUB_STEP_SUMMARY".')
@click.option(
    "--textfile",
    metavar="FILE.prom",
    type=click.Path(path_type=Path),
    help="Also write metrics for node_exporter's textfile collector.",
)
@store_option
@output_option
def nightly_command(
    run_args: tuple[str, ...], notify: str | None, notify_test: bool, output: str, **_options: Any
) -> None:
    """Run PHASEFILE, store the results, and report regressions.

    The default is the suite `regression`. Options that are not listed here, such as --exclude-node, are passed to
    `stressor run`. If the run does not complete, its exit code is kept (98, 99, 3, ...). Otherwise: 8 confirmed
    regression, 7 failed run, 6 inconclusive (for example, only this run is worse), 0 pass.

    Each host needs an SSH route that works without an agent. Otherwise give a reason, which the report shows:
    --accept 'ssh-agent=REASON'.

    \b
    Example:
      stressor nightly --pass-while-learning --junit nightly.xml
    """
    with announce_startup():
        from stressor.track.exporter.textfile import validate_textfile_path
        from stressor.track.history.service import resolve_store_location
        from stressor.track.nightly import metrics, rerun
        from stressor.track.nightly.notifier import Notifier
        from stressor.track.nightly.service import NightlyRequest, run_nightly
        from stressor.track.nightly.validation import parse_rule_overrides, validate_nightly_options
        from stressor.track.regression.acks import load_acks

    notifier = Notifier.from_file(notify)
    if notify_test:
        raise SystemExit(notifier.send_test_message(run_args, as_json=output == "json"))
    with notifier.report_early_exit(run_args):
        options = read_options(click.get_current_context(), "nightly")
        validate_nightly_options(options)
        # The run gets no notification file of nightly's, so that nothing is sent twice.
        run_options = add_default_suite(options if notify is None else replace(options, notify=None))
        request = NightlyRequest(
            options=options,
            run_options=run_options,
            notifier=notifier,
            overrides=parse_rule_overrides(options),
            acks=load_acks(options.ack),
            has_rerun=rerun.check_rerun_possible(run_options),
            queries=metrics.parse_metrics_options(options),
            location=resolve_store_location(options.store),
            textfile=validate_textfile_path(Path(options.textfile)) if options.textfile else None,
            as_json=output == "json",
        )
        run_nightly(request)
