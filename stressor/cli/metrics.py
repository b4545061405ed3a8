"""`stressor metrics`: what a Prometheus saw during a run, by a named list of queries."""

import contextlib
import sys
import time
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click

from stressor.cli.output import output_option
from stressor.errors import ConfigError

if TYPE_CHECKING:
    from stressor.core.over_time import Span

_LEAST_UNIX_S, _MOST_UNIX_S = 1e9, 1e11
"""Since 2001. Smaller numbers are dates without their dashes, larger ones milliseconds."""
_PATH = click.Path(path_type=Path)


@click.command()
@click.argument("profile", type=_PATH, metavar="FILE")
@click.option("--prometheus", "url", required=True, metavar="URL", help="Its address.")
@click.option("--run", metavar="RUN", help="Ask about its phases.  [default: the newest]")
@click.option("--start", metavar="TIME", help="Ask about a time instead: 2026-08-31T10:00:00Z.")
@click.option("--end", metavar="TIME", help="With --start.  [default: now]")
@click.option(
    "--set",
    "given",
    multiple=True,
    metavar="NAME=VALUE",
    help="Another value for a variable of FILE. May be repeated.",
)
@click.option("--step", metavar="TIME", help="Between two values, like 15s.  [default: FILE's]")
@click.option("--token-file", type=_PATH, help="A bearer token; it is never shown.")
@click.option("--ca-file", type=_PATH, help="Who vouches for an https address, in PEM.")
@click.option(
    "--timeout",
    default=300.0,
    show_default=True,
    type=click.FloatRange(1.0),
    help="Seconds for all queries together.",
)
@output_option
def metrics(
    profile: Path,
    url: str,
    run: str | None,
    start: str | None,
    end: str | None,
    given: tuple[str, ...],
    step: str | None,
    token_file: Path | None,
    ca_file: Path | None,
    timeout: float,
    output: str,
) -> None:
    """Ask a Prometheus the queries of the metrics profile FILE, for each phase of a run.

    Such files are in phases/metrics. Exit 6: some query failed, or came to nothing.
    """
    # Here and not above: --help does not pay for it.
    from stressor.config.metrics import load_profile
    from stressor.engine.metrics import collect
    from stressor.remote.prometheus import prometheus
    from stressor.report.metrics import Collected, metrics_json, metrics_text

    loaded = load_profile(profile, assigned(given), step)
    server = prometheus(url, token_file, ca_file)
    name, spans = _spans(run, start, end)
    found = Collected(loaded.name, url, name, spans, collect(loaded, spans, server, timeout))
    sys.stdout.write(metrics_json(found) if output == "json" else metrics_text(found))
    sys.stdout.flush()
    sys.exit(int(found.exit_code))


def assigned(pairs: Sequence[str]) -> dict[str, str]:
    """What `--set` says, by variable. Raises UsageError."""
    for pair in pairs:
        if "=" not in pair:
            raise click.UsageError(f"--set {pair}: write it like --set kubelet_job=kubelet")
    return {name: value for name, _, value in (pair.partition("=") for pair in pairs)}


def _spans(run: str | None, start: str | None, end: str | None) -> tuple[str, "tuple[Span, ...]"]:
    """The run, empty where a time was named, and what to ask about."""
    from stressor.core.over_time import Span

    if start is None:
        if end is not None:
            raise click.UsageError("--end belongs to --start")
        return phases_of(run)
    if run is not None:
        raise click.UsageError("--run and --start contradict each other")
    now_s = time.time()
    span = Span("", unix_s(start), now_s if end is None else unix_s(end))
    if span.length_s < 1 or span.to_unix_s > now_s:
        raise click.UsageError("--start must be before --end, and that not in the future")
    return "", (span,)


def phases_of(run: str | None) -> tuple[str, "tuple[Span, ...]"]:
    """The name of `run` (None: the newest), and when its phases had load. Raises ConfigError."""
    from stressor.cli.runs import journal_of
    from stressor.journal import read
    from stressor.report.spans import spans

    path = journal_of(run)
    found = spans(read(path))
    if not found:
        raise ConfigError((f"{path}: no phase was planned in this run; name a time: --start",))
    return path.parent.name, found


def unix_s(text: str) -> float:
    """A time in Unix seconds, or as RFC 3339 has it. Raises UsageError; one without its zone could
    be any of two dozen."""
    with contextlib.suppress(ValueError):
        seconds = float(text)
        if _LEAST_UNIX_S < seconds < _MOST_UNIX_S:
            return seconds
    with contextlib.suppress(ValueError):
        found = datetime.fromisoformat(text)
        if found.tzinfo is not None:
            return found.timestamp()
    raise click.UsageError(f"`{text}` is no time with its zone: write 2026-08-31T10:00:00Z")
