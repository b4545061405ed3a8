"""Shared click options, including `-o`. Keep the imports light: every `--help` loads this module."""

import io
import json
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, redirect_stdout, suppress
from datetime import datetime
from functools import wraps
from typing import Any, TypeVar, cast

import click

from stressor.errors import RefusalError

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


def parse_option_duration(text: str) -> float:
    """Parse `90s`, `1h30m` or `2d` to seconds. Unlike phase files, options accept days. Raises ValueError."""
    from stressor.common.units import parse_duration

    days = re.fullmatch(r"(\d{1,6})d(\d.*)?", text)
    return int(days[1]) * 86400 + parse_duration(days[2] or 0) if days else parse_duration(text)


class Duration(click.ParamType[float]):
    """A duration with units, or a bare number of `unit`. The command receives a number of `unit`.

    `number_type` validates that number, for example `click.IntRange(1, 60)`.
    """

    name = "duration"

    def __init__(self, number_type: "click.ParamType[Any]" = click.FLOAT, unit: str = "s") -> None:
        self.number_type, self.unit = number_type, unit

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        try:
            number = float(value)
        except ValueError:
            try:
                number = round(parse_option_duration(value) / parse_option_duration(f"1{self.unit}"), 9)
            except ValueError as error:
                self.fail(str(error), param, ctx)
        if isinstance(self.number_type, click.IntRange) and not number.is_integer():
            self.fail(f"`{value}` is not a multiple of 1{self.unit}", param, ctx)
        try:
            return cast(float, self.number_type.convert(number, param, ctx))
        except click.BadParameter as error:
            self.fail(f"{error.message.rstrip('.')} (in {self.unit})", param, ctx)


CommandFunction = Callable[..., None]


def combine_options(
    *options: Callable[[CommandFunction], CommandFunction],
) -> Callable[[CommandFunction], CommandFunction]:
    """Combine option decorators into one. `--help` lists them in this order."""

    def apply_options(command: CommandFunction) -> CommandFunction:
        for option in reversed(options):
            command = option(command)
        return command

    return apply_options


ssh_login_options = combine_options(
    click.option("--user", default="root", show_default=True, help="SSH user (with --host)."),
    click.option("--port", default=22, type=click.IntRange(1, 65535), help="SSH port (with --host)."),
    click.option("--key", help="SSH private key file (with --host). Default: ~/.ssh/id_*."),
    click.option(
        "--host-key",
        "host_keys",
        multiple=True,
        metavar="SHA256:...",
        help="Accepted SSH host key fingerprint (with --host). Repeatable. Default: known_hosts.",
    ),
    click.option("--sudo", is_flag=True, help="Run commands with sudo -n (with --host)."),
)
"""How the emergency commands log in to the hosts given with `--host`."""


def run_argument(help_text: str, *, required: bool = False) -> Callable[[CommandFunction], CommandFunction]:
    """Accept a run as the argument RUN or as `--run RUN`. The command receives it as `run`."""

    def merge_run_parameters(command: CommandFunction) -> CommandFunction:
        @wraps(command)
        def run_command(*args: Any, run: str | None, run_option: str | None, **kwargs: Any) -> None:
            if run is None:
                run = run_option
            elif run_option not in (None, run):
                raise click.UsageError(f"two runs given, {run} and --run {run_option}. Give only one.")
            if required and run is None:
                raise click.UsageError("Missing argument 'RUN'.")
            command(*args, run=run, **kwargs)

        return run_command

    return combine_options(
        click.argument("run", required=False, metavar="RUN" if required else None, help=help_text),
        click.option("--run", "run_option", metavar="RUN", help="The same as the argument RUN."),
        merge_run_parameters,
    )


# The `-o` option. Commands print text or JSON; YAML and JSON lines are converted from the JSON here.

CommandT = TypeVar("CommandT", bound=Callable[..., Any])
OUTPUT_FORMATS = ("text", "table", "wide", "json", "jsonl", "yaml")
"""`table` is an alias of `text`, as in kubectl. So is `wide`, unless a command implements it."""
WIDE_HELP = "Output format. wide keeps each table row on one line."


def output_option_with(*extra_formats: str, help_text: str | None = None) -> Callable[[CommandT], CommandT]:
    """Add `-o` with OUTPUT_FORMATS and `extra_formats`. The command receives `text`, `json` or an extra format."""
    choice = click.Choice(list(dict.fromkeys((*OUTPUT_FORMATS, *extra_formats))))
    option = click.option("-o", "--output", type=choice, default="text", help=help_text or "Output format.")
    return lambda command: option(_wrap_with_conversion(command, {"table", "wide"}.difference(extra_formats)))


def output_option(command: CommandT) -> CommandT:
    """Add `-o` with the standard formats."""
    return output_option_with()(command)


def table_output_option(command: CommandT) -> CommandT:
    """Add `-o` for a command that prints a table."""
    return output_option_with("wide", help_text=WIDE_HELP)(command)


def _wrap_with_conversion(command: CommandT, text_aliases: set[str]) -> CommandT:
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
        from stressor.common.text import render_json_document

        fields = {"code": refusal.code, "message": str(refusal)}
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
