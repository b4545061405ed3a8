"""What a night asks of a Prometheus when its run is over: a metrics profile, for each phase."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from stressor.cli import queried_file
from stressor.cli.metrics import assigned
from stressor.cli.night_run import Ran
from stressor.cli.options import together
from stressor.config.metrics import load_profile
from stressor.core.over_time import Measured, Span
from stressor.core.promql import Profile
from stressor.core.queried import Queried, queried, unmeasured
from stressor.engine.metrics import Server, collect
from stressor.errors import StressorError
from stressor.journal import read
from stressor.lifeline import journal_path, state_dir
from stressor.remote.prometheus import prometheus
from stressor.report.night import ENDED
from stressor.report.spans import spans

TIMEOUT_S = 300.0
"""For all queries of a run together, as `stressor metrics` has it by default."""
_PATH = click.Path(path_type=Path)
_OPTIONS = (
    click.option(
        "--metrics",
        type=_PATH,
        metavar="FILE",
        help="Keep and judge the queries of this metrics profile, too.",
    ),
    click.option("--prometheus", metavar="URL", help="Who is asked them."),
    click.option(
        "--metrics-phase",
        multiple=True,
        metavar="NAME",
        help="Only of this phase. May be repeated.  [default: of all]",
    ),
    click.option("--set", multiple=True, metavar="NAME=VALUE", help="As of `stressor metrics`."),
    click.option("--step", metavar="TIME", help="As of `stressor metrics`."),
    click.option("--token-file", type=_PATH, help="As of `stressor metrics`."),
    click.option("--ca-file", type=_PATH, help="As of `stressor metrics`."),
)
_OF_METRICS = ("prometheus", "metrics_phase", "set", "step", "token_file", "ca_file")


def metrics_options(command: Callable[..., None]) -> Callable[..., None]:
    """The options that `asked` takes."""
    return together(*_OPTIONS)(command)


@dataclass(frozen=True, slots=True)
class Asked:
    """The queries of `profile`, for these `phases`; empty: for all."""

    profile: Profile
    server: Server
    phases: tuple[str, ...] = ()


def asked(given: Mapping[str, Any]) -> Asked | None:
    """By the options of a command line; None: nothing is. Raises UsageError and ConfigError."""
    if given["metrics"] is None:
        for name in _OF_METRICS:
            if given[name]:
                raise click.UsageError(f"--{name.replace('_', '-')} belongs to --metrics")
        return None
    if given["prometheus"] is None:
        raise click.UsageError("--metrics needs --prometheus")
    return Asked(
        load_profile(given["metrics"], assigned(given["set"]), given["step"]),
        prometheus(given["prometheus"], given["token_file"], given["ca_file"]),
        tuple(dict.fromkeys(given["metrics_phase"])),
    )


def measure(how: Asked | None, env: Mapping[str, str], ran: Ran) -> dict[str, str]:
    """Ask, and keep the answers beside the journal; by metric why it has no value. After a run that
    did not come through nobody is asked: somebody waits for its exit code."""
    if how is None or ran.exit_code not in ENDED or not ran.run:
        return {}
    path = journal_path(state_dir(env), ran.run)
    try:
        found = _answers(how, _chosen(spans(read(path)), how.phases), ran)
        queried_file.save(path, ran.run, found)
    except (StressorError, OSError) as error:
        return {query.name: f"not kept: {error}" for query in how.profile.queries}
    return unmeasured(found)


def _chosen(planned: Sequence[Span], names: Sequence[str]) -> Sequence[Span]:
    known = {span.name: span for span in planned}
    chosen = [known.get(name, Span(name, 0.0, 0.0, "the run has no such phase")) for name in names]
    return chosen or planned


def _answers(how: Asked, chosen: Sequence[Span], ran: Ran) -> list[Queried]:
    worse = {query.name: query.worse for query in how.profile.queries}
    if ran.told_to_end:
        why = ("not asked: the night was told to end",)
        found = tuple(Measured(name, s.name, "", problems=why) for s in chosen for name in worse)
    else:
        found = collect(how.profile, chosen, how.server, TIMEOUT_S)
    return [queried(one, worse[one.name]) for one in found]
