"""Options of `stressor nightly`. Keep the imports light: `--help` loads this module."""

from dataclasses import replace
from pathlib import Path

import click

from stressor.base.common.options import prometheus_proxy_option
from stressor.base.common.parameters import combine_options
from stressor.base.common.run_options import RunOptions

DEFAULT_SUITE = "regression"
RERUN_OPTION = "--confirm-within"
_PATH = click.Path(path_type=Path)
metrics_options = combine_options(
    click.option(
        "--metrics", type=_PATH, metavar="FILE", help="Also store and evaluate the queries of this metrics profile."
    ),
    click.option("--prometheus", metavar="URL", help="Prometheus base URL (with --metrics)."),
    click.option(
        "--metrics-phase", multiple=True, metavar="NAME", help="Query only this phase. Repeatable.  [default: all]"
    ),
    click.option(
        "--set", multiple=True, metavar="NAME=VALUE", help="Set a variable of the metrics profile. Repeatable."
    ),
    click.option("--step", metavar="DURATION", help="Query resolution, such as 15s."),
    click.option("--token-file", type=_PATH, help="File with a bearer token for Prometheus."),
    click.option("--ca-file", type=_PATH, help="CA bundle that verifies Prometheus."),
    prometheus_proxy_option,
)


def add_default_suite(options: RunOptions) -> RunOptions:
    """A file that does not exist stays, because a mistyped name must not start other load."""
    return replace(options, phasefile=DEFAULT_SUITE) if options.phasefile is None else options
