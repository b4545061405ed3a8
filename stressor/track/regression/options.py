"""Options that `changepoints`, `nightly` and `exporter textfile` share: detection rules and acks."""

import click

from stressor.base.common.parameters import combine_options
from stressor.base.stats.changepoint import MAX_P

rule_options = combine_options(
    click.option(
        "--worse",
        "directions",
        multiple=True,
        metavar="[METRIC=]higher|lower|either",
        help="Direction in which a metric gets worse. Without METRIC, sets the default.",
    ),
    click.option(
        "--precision",
        "precisions",
        multiple=True,
        metavar="[METRIC=]NUMBER",
        help="Smallest difference that counts as a change, in the metric's unit.",
    ),
    click.option(
        "--max-p",
        type=click.FloatRange(0, 1, min_open=True, max_open=True),
        default=MAX_P,
        show_default=True,
        help="Significance level. 0.001 finds small changes sooner, with more false positives.",
    ),
)
html_option = click.option("--html", metavar="FILE", help="Also write an HTML page of trends with change points.")
ack_option = click.option(
    "--ack", metavar="FILE", help="YAML file of acknowledged regressions, which do not fail the result."
)
