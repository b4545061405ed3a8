"""Shared click options, including `-o`. Keep the imports light: every `--help` loads this module."""

import io
import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, redirect_stdout, suppress
from datetime import datetime
from functools import wraps
from typing import Any, cast

import click

from stressor.base.errors import RefusalError

_MIN_UNIX_S, _MAX_UNIX_S = 1e9, 1e11
"""Smaller numbers (before 2001) are dates without dashes; larger ones are milliseconds."""


def parse_timestamp(text: str) -> float:
    """Parse Unix seconds, or RFC 3339 with a time zone. Raises UsageError."""
    with suppress(ValueError):
        seconds = float(text)
        if _MIN_UNIX_S < seconds < _MAX_UNIX_S:
            return seconds
    with suppress(ValueError):
        parsed = datetime.fromisoformat(text)
        if parsed.tzinfo is not None:
            return parsed.timestamp()
    raise click.UsageError(f"`{text}` is not a time with a time zone. Write it like 2026-08-31T10:00:00Z")


pull_secret_option = click.option(
    "--pull-secret",
    metavar="SOURCE",
    help="Registry login: a Secret as NAMESPACE/NAME, or a docker config file. Default: stressor_pull_secret.",
)
soak_for_option = click.option(
    "--for", "soak_for", metavar="DURATION", help="Hold the load of each soak for this long, like 8h."
)
churn_option = click.option(
    "--churn", type=float, metavar="RATE", help="Replace this many pods a second in each soak, up to 2, like 0.2."
)
requirements_option = click.option(
    "--requirements",
    "requirements_file",
    metavar="FILE",
    help="Assess the cluster against these requirements, in YAML (`stressor docs assessment`).",
)
stages_option = click.option(
    "--stages", metavar="SHARE,SHARE", help="Soak in up to 10 stages, like 25%,50%,75% of --levels-from."
)
tolerate_silence_option = click.option(
    "--tolerate-silence",
    metavar="DURATION",
    help="Continue a soak while a host is silent for up to this long, 3s to 20s. Not with disk or etcd load.",
)
exclude_node_option = click.option(
    "--exclude-node",
    "exclude_nodes",
    multiple=True,
    metavar="HOST",
    help="Place no load on this inventory host. Repeatable.",
)
overrides_option = click.option(
    "--set",
    "overrides",
    multiple=True,
    metavar="PHASE.KEY=VALUE",
    help="Change a key of a phase, like soak.params.load=50%. Repeatable.",
)


# The `-o` option. Commands print text or JSON; YAML and JSON lines are converted from the JSON here.

OUTPUT_FORMATS = ("text", "table", "wide", "json", "jsonl", "yaml")
"""`table` is an alias of `text`, as in kubectl. So is `wide`, unless a command implements it."""
WIDE_HELP = "Output format. wide keeps each table row on one line."


def output_option_with[CommandT: Callable[..., Any]](
    *extra_formats: str, help_text: str | None = None
) -> Callable[[CommandT], CommandT]:
    """Add `-o` with OUTPUT_FORMATS and `extra_formats`. The command receives `text`, `json` or an extra format."""
    choice = click.Choice(list(dict.fromkeys((*OUTPUT_FORMATS, *extra_formats))))
    option = click.option("-o", "--output", type=choice, default="text", help=help_text or "Output format.")
    return lambda command: option(_wrap_with_conversion(command, {"table", "wide"}.difference(extra_formats)))


def output_option[CommandT: Callable[..., Any]](command: CommandT) -> CommandT:
    """Add `-o` with the standard formats."""
    return output_option_with()(command)


def table_output_option[CommandT: Callable[..., Any]](command: CommandT) -> CommandT:
    """Add `-o` for a command that prints a table."""
    return output_option_with("wide", help_text=WIDE_HELP)(command)


def _wrap_with_conversion[CommandT: Callable[..., Any]](command: CommandT, text_aliases: set[str]) -> CommandT:
    @wraps(command)
    def run_command(*args: Any, output: str, **kwargs: Any) -> Any:
        if output not in ("json", "jsonl", "yaml"):
            return command(*args, output="text" if output in text_aliases else output, **kwargs)
        conversion = nullcontext() if output == "json" else _convert_stdout(_get_serializer(output))
        with conversion, _print_refusal_as_json():
            return command(*args, output="json", **kwargs)

    return cast(CommandT, run_command)


@contextmanager
def _print_refusal_as_json() -> Iterator[None]:
    """Print a refusal as the command's JSON document, and re-raise it for the exit code and the message on stderr."""
    try:
        yield
    except RefusalError as refusal:
        from stressor.base.common.text import render_json_document

        fields = {"code": refusal.code, "message": str(refusal), **refusal.fields}
        with suppress(OSError):
            click.echo(render_json_document("refused", refusal.exit_code, None, fields), nl=False)
        raise


def _get_serializer(output_format: str) -> Callable[[object], str]:
    if output_format == "jsonl":
        return lambda value: json.dumps(value, separators=(",", ":")) + "\n"
    # Import now: the disk may hang by the end of a run.
    import yaml

    return lambda value: yaml.safe_dump(value, sort_keys=False)


@contextmanager
def _convert_stdout(dump: Callable[[object], str]) -> Iterator[None]:
    """Capture stdout and convert it from JSON. Other output, such as a requested script, passes through.

    If the command raises to set an exit code, an output error does not replace that code.
    """
    captured = io.BytesIO()
    stream = io.TextIOWrapper(captured, encoding="utf-8", write_through=True)
    try:
        with redirect_stdout(stream):
            yield
    except BaseException:
        with suppress(OSError):
            _print_converted(captured.getvalue().decode(), dump)
        raise
    _print_converted(captured.getvalue().decode(), dump)


def _print_converted(text: str, dump: Callable[[object], str]) -> None:
    with suppress(json.JSONDecodeError):
        text = dump(json.loads(text))
    click.echo(text, nl=False)


prometheus_proxy_option = click.option(
    "--prometheus-proxy", is_flag=True, help="Reach Prometheus through $https_proxy or $http_proxy, minding $no_proxy."
)
image_file_option = click.option(
    "--image-file",
    type=click.Path(exists=True, dir_okay=False, resolve_path=True),
    help="Import the load image from this file of `image build --output`. Default: stressor_load_image_file.",
)


def parse_assignments(pairs: Sequence[str]) -> dict[str, str]:
    """Parse the `--set` options. Raises UsageError."""
    for pair in pairs:
        if "=" not in pair:
            raise click.UsageError(f"--set {pair}: expected NAME=VALUE, for example --set kubelet_job=kubelet")
    return {name: value for name, _, value in (pair.partition("=") for pair in pairs)}
