"""Click parameters that several commands share: durations, the run argument and the SSH login options.

`stressor abort` imports this module before its first line of output, so keep the imports light (I6).
"""

import re
from collections.abc import Callable
from functools import partial, wraps
from typing import Any, cast

import click


def parse_option_duration(text: str) -> float:
    """Parse `90s`, `1h30m` or `2d` to seconds. Unlike phase files, options accept days. Raises ValueError."""
    from stressor.base.common.units import parse_duration

    days = re.fullmatch(r"(\d{1,6})d(\d.*)?", text)
    return int(days[1]) * 86400 + parse_duration(days[2] or 0) if days else parse_duration(text)


class Duration(click.ParamType[float]):
    """A duration with units, or a bare number of `unit`. The command receives a number of `unit`.

    `number_type` validates that number, for example `click.IntRange(1, 60)`.
    """

    name = "duration"

    def __init__(self, number_type: click.ParamType[Any] = click.FLOAT, unit: str = "s") -> None:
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


class SshLoginOption(click.Option):
    """An option that `SshCommand` lists under the SSH heading."""


class SshCommand(click.Command):
    """A command whose help lists `ssh_login_options` apart, because an operator with a lifeline file needs none."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        sections: dict[str, list[tuple[str, str]]] = {"Options": []}
        for param in self.get_params(ctx):
            record = param.get_help_record(ctx)
            if record is not None and isinstance(param, click.Option):
                title = "SSH login options" if isinstance(param, SshLoginOption) else "Options"
                sections.setdefault(title, []).append(record)
        for title, records in sections.items():
            with formatter.section(title):
                formatter.write_dl(records)


_login_option = partial(click.option, cls=SshLoginOption)
ssh_login_options = combine_options(
    _login_option("--user", default="root", show_default=True, help="SSH user (with --host)."),
    _login_option("--port", default=22, type=click.IntRange(1, 65535), help="SSH port (with --host)."),
    _login_option("--key", help="SSH private key file (with --host). Default: the SSH agent and ~/.ssh/id_*."),
    _login_option(
        "--host-key",
        "host_keys",
        multiple=True,
        metavar="SHA256:...",
        help="Accepted SSH host key fingerprint (with --host). Repeatable. Default: known_hosts.",
    ),
    _login_option("--sudo", is_flag=True, help="Run commands with sudo -n (with --host)."),
    _login_option("--jump", "jumps", multiple=True, metavar="USER@IP:PORT", help="SSH jump host (with --host)."),
    _login_option("--jump-key", help="Private key for the jump hosts (with --jump). Default: the same as --key."),
    _login_option(
        "--proxy-command",
        metavar="COMMAND",
        help="SSH ProxyCommand to the host or first jump host (with --host). Expands %h, %p and %r; uses no shell.",
    ),
)
"""How the emergency commands log in to the hosts given with `--host`."""


def run_argument(help_text: str) -> Callable[[CommandFunction], CommandFunction]:
    """Accept a run as the argument RUN or as `--run RUN`. The command receives it as `run`."""

    def merge_run_parameters(command: CommandFunction) -> CommandFunction:
        @wraps(command)
        def run_command(*args: Any, run: str | None, run_option: str | None, **kwargs: Any) -> None:
            if run is None:
                run = run_option
            elif run_option not in (None, run):
                raise click.UsageError(f"two runs given, {run} and --run {run_option}. Give only one.")
            command(*args, run=run, **kwargs)

        return run_command

    return combine_options(
        click.argument("run", required=False, help=help_text),
        click.option("--run", "run_option", metavar="RUN", help="The same as the argument RUN."),
        merge_run_parameters,
    )
