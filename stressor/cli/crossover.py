"""`stressor crossover`: what a setting does, from a file of measurements. Touches nothing."""

import sys
from pathlib import Path

import click

from stressor.cli.output import output_option
from stressor.config.experiment import parse_experiment
from stressor.core.crossover import judge
from stressor.errors import ConfigError
from stressor.report.crossover import as_json, exit_code, text


@click.command()
@click.argument("file")
@click.option(
    "--baseline", metavar="NAME", help="Of the two treatments; default: the file's first."
)
@output_option
@click.pass_context
def crossover(ctx: click.Context, file: str, baseline: str | None, output: str) -> None:
    """What a setting does, measured on two groups of hosts that swapped it half-way.

    FILE (-: standard input) is CSV with the columns host, period (1 or 2), treatment, value and, if
    this was repeated, block; or JSON lines with these keys. Nothing is switched or measured here:
    `stressor psi crossover` does that for PSI, docs/crossover.md says how for anything else.

    Exit 0: it could show an effect, and the answer says whether it did. 6: it could not.
    """
    experiment = parse_experiment(file, _read(file), baseline)
    found = judge(experiment.pairs)
    if output == "json":
        click.echo(as_json(experiment, found), nl=False)
    else:
        for line in text(experiment, found):
            click.echo(line)
    ctx.exit(int(exit_code(found)))


def _read(file: str) -> str:
    """The text of a file or of standard input, with or without a byte order mark."""
    try:
        raw = sys.stdin.buffer.read() if file == "-" else Path(file).read_bytes()
        return raw.decode("utf-8-sig").replace("\r\n", "\n").replace("\r", "\n")
    except OSError as error:
        raise ConfigError((f"{file}: cannot be read: {error.strerror}",)) from error
    except UnicodeDecodeError as error:
        raise ConfigError((f"{file}: is not UTF-8 text (byte {error.start})",)) from error
