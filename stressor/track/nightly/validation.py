"""The rules for the options of `stressor nightly` that need no file. `manifests` applies them too."""

import click

from stressor.base.common.options import parse_assignments
from stressor.base.common.run_options import INPUT_FILES, OUTPUT_FILES, RunOptions, get_flag
from stressor.base.common.units import parse_duration
from stressor.base.errors import ConfigError
from stressor.base.stats.changepoint import MAX_P
from stressor.track.nightly.options import RERUN_OPTION
from stressor.track.regression.overrides import RuleOverrides

_NEED_METRICS = ("prometheus", "metrics_phase", "step", "token_file", "ca_file", "prometheus_proxy")


def validate_nightly_options(options: RunOptions) -> None:
    """Raises UsageError or ConfigError."""
    for name in (*INPUT_FILES, *OUTPUT_FILES):
        # The value is not shown, because a webhook's URL is a secret. A Path has made one slash of its two.
        if (getattr(options, name) or "").lstrip().lower().startswith(("http:/", "https:/")):
            raise ConfigError((f"{get_flag(name)} takes a file, not a URL: see `stressor docs schedule`",))
    if options.metrics is None:
        if options.metrics_variables:
            raise click.UsageError("--set needs --metrics. To set a key of a phase, write `-- --set PHASE.KEY=VALUE`")
        for name in _NEED_METRICS:
            if getattr(options, name):
                raise click.UsageError(f"{get_flag(name)} needs --metrics")
    elif options.prometheus is None:
        raise click.UsageError("--metrics needs --prometheus")
    parse_assignments(options.metrics_variables)
    parse_rule_overrides(options)
    if options.confirm_within is not None:
        try:
            parse_duration(options.confirm_within)
        except ValueError as error:
            raise ConfigError((f"{RERUN_OPTION}: {error}",)) from error


def parse_rule_overrides(options: RunOptions) -> RuleOverrides:
    return RuleOverrides.from_options(options.directions, options.precisions, options.max_p or MAX_P)
