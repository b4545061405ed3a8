"""Options of `stressor nightly`. Keep the imports light: `--help` loads this module."""

from pathlib import Path

import click

from stressor.common.options import prometheus_proxy_option
from stressor.common.parameters import Duration, combine_options
from stressor.profiling.model import MAX_RECORDING_S, KubeComponent

DEFAULT_SUITE = "regression"
RERUN_OPTION = "--confirm-within"
DEFAULT_PROFILE_S = 15
"""The shipped density phase holds its load for 20 s. In 15 s a kubelet at 0.25 cores gives 375 samples: enough to
detect a new function with 5 % of its time (`profiling.diff`)."""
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
profile_options = combine_options(
    click.option(
        "--profile-phase",
        metavar="NAME",
        help="Record CPU profiles during this phase, and report the functions that became slower.",
    ),
    click.option(
        "--profile-seconds",
        type=Duration(click.IntRange(1, MAX_RECORDING_S)),
        help=f"Profile length, in seconds or like 1m. Shorter than a step's load.  [default: {DEFAULT_PROFILE_S}]",
    ),
    click.option(
        "--profile-component",
        multiple=True,
        type=click.Choice([str(component) for component in KubeComponent]),
        help="Profile only this component. Repeatable.  [default: all]",
    ),
    click.option(
        "--profile-node", multiple=True, metavar="HOST", help="Profile only this host. Repeatable.  [default: all]"
    ),
)
