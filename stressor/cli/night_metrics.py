"""Query a Prometheus metrics profile for each phase after a nightly run."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from stressor.cli import queried_file
from stressor.cli.metrics import assigned
from stressor.cli.night_run import ChildRunResult
from stressor.cli.options import together
from stressor.config.metrics import load_profile
from stressor.core.over_time import Measured, Span
from stressor.core.promql import Profile
from stressor.core.queried import Queried, queried, unmeasured
from stressor.engine.metrics import Server, collect
from stressor.errors import StressorError
from stressor.journal import read_journal
from stressor.lifeline import get_journal_path, get_state_dir
from stressor.remote.prometheus import prometheus
from stressor.report.night import ENDED
from stressor.report.spans import spans

TIMEOUT_S = 300.0
"""For all queries of a run together; the default of `stressor metrics`."""
_PATH = click.Path(path_type=Path)
_OPTIONS = (
    click.option(
        "--metrics",
        type=_PATH,
        metavar="FILE",
        help="Also store and evaluate the queries of this metrics profile.",
    ),
    click.option("--prometheus", metavar="URL", help="Prometheus base URL (with --metrics)."),
    click.option(
        "--metrics-phase",
        multiple=True,
        metavar="NAME",
        help="Query only this phase. Repeatable.  [default: all]",
    ),
    click.option(
        "--set", multiple=True, metavar="NAME=VALUE", help="Set a variable of the metrics profile. Repeatable."
    ),
    click.option("--step", metavar="TIME", help="Query resolution, such as 15s."),
    click.option("--token-file", type=_PATH, help="File with a bearer token for Prometheus."),
    click.option("--ca-file", type=_PATH, help="CA bundle that verifies Prometheus."),
)
_OF_METRICS = ("prometheus", "metrics_phase", "set", "step", "token_file", "ca_file")


def metrics_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that `parse_metrics_options` reads."""
    return together(*_OPTIONS)(command)


@dataclass(frozen=True, slots=True)
class Asked:
    """A metrics profile to query for `phases`; empty means all phases."""

    profile: Profile
    server: Server
    phases: tuple[str, ...] = ()


def asked(given: Mapping[str, Any]) -> Asked | None:
    """Return None without --metrics. Raises UsageError or ConfigError."""
    if given["metrics"] is None:
        for name in _OF_METRICS:
            if given[name]:
                raise click.UsageError(f"--{name.replace('_', '-')} needs --metrics")
        return None
    if given["prometheus"] is None:
        raise click.UsageError("--metrics needs --prometheus")
    return Asked(
        load_profile(given["metrics"], assigned(given["set"]), given["step"]),
        prometheus(given["prometheus"], given["token_file"], given["ca_file"]),
        tuple(dict.fromkeys(given["metrics_phase"])),
    )


def measure(how: Asked | None, env: Mapping[str, str], ran: ChildRunResult) -> dict[str, str]:
    """Query Prometheus and save the results next to the journal. Return why each missing metric has no value.

    An incomplete run is not queried, so that its exit code is not delayed.
    """
    if how is None or ran.exit_code not in ENDED or not ran.run:
        return {}
    path = get_journal_path(get_state_dir(env), ran.run)
    try:
        found = _answers(how, _chosen(spans(read_journal(path)), how.phases), ran)
        queried_file.save(path, ran.run, found)
    except (StressorError, OSError) as error:
        return {query.name: f"not saved: {error}" for query in how.profile.queries}
    return unmeasured(found)


def _chosen(planned: Sequence[Span], names: Sequence[str]) -> Sequence[Span]:
    known = {span.name: span for span in planned}
    chosen = [known.get(name, Span(name, 0.0, 0.0, "the run has no such phase")) for name in names]
    return chosen or planned


def _answers(how: Asked, chosen: Sequence[Span], ran: ChildRunResult) -> list[Queried]:
    worse = {query.name: query.worse for query in how.profile.queries}
    if ran.was_signalled:
        why = ("not queried: the nightly run was interrupted",)
        found = tuple(Measured(name, s.name, "", problems=why) for s in chosen for name in worse)
    else:
        found = collect(how.profile, chosen, how.server, TIMEOUT_S)
    return [queried(one, worse[one.name]) for one in found]
