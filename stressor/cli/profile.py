"""`stressor profile`: where a Go program's CPU time goes, and which function became slower."""

import os
import sys
from pathlib import Path
from typing import Any

import click

from stressor import __version__
from stressor.cli.output import output_option, outputs
from stressor.engine.profile_folder import program_of, read
from stressor.errors import ConfigError
from stressor.lifeline import state_dir
from stressor.profiles.change import pair
from stressor.profiles.components import Component
from stressor.profiles.flame import differential, flame
from stressor.profiles.stacks import folded, speedscope
from stressor.report import profiles as told
from stressor.report.profiles import Named

_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)
_EITHER = click.Path(exists=True, path_type=Path)
_OUT = click.Path(dir_okay=False, path_type=Path)
_SVG = click.option("--svg", type=_OUT, help="Draw a flame graph into this file, for a browser.")
_SPEEDSCOPE = click.option("--speedscope", type=_OUT, help="Write a file for speedscope.app, a viewer of profiles.")
_FORCE = click.option("--force", is_flag=True, help="Let --svg and --speedscope replace a file.")
_COMPONENT = click.Choice([str(one) for one in Component])
MOST_S = 300
"""A server with many busy cores has more stacks by then than are read."""


@click.group()
def profile() -> None:
    """CPU profiles of Go programs such as kubelet, kube-apiserver and etcd, as pprof writes them.

    Only `collect` asks a cluster; the others read files.
    """


@profile.command()
@click.option("--inventory", help="An Ansible inventory (YAML). Also $STRESSOR_INVENTORY.")
@click.option(
    "--component",
    "components",
    multiple=True,
    type=_COMPONENT,
    help="Only this one. May be repeated.  [default: all of them]",
)
@click.option(
    "--node",
    "nodes",
    multiple=True,
    metavar="HOST",
    help="Only on this host of the inventory. May be repeated.  [default: on all]",
)
@click.option(
    "--seconds",
    type=click.IntRange(1, MOST_S),
    default=30,
    show_default=True,
    help="How long to record. All are recorded at the same time.",
)
@click.option(
    "--phase",
    default="",
    help="Wait until a run from this machine has its load of this phase, and record then.",
)
@output_option
def collect(
    inventory: str | None,
    components: tuple[str, ...],
    nodes: tuple[str, ...],
    seconds: int,
    phase: str,
    output: str,
) -> None:
    """Record profiles of a cluster's own programs, so that a later night can be compared.

    Kubelets and API servers over the API; etcd, controllers and scheduler over SSH. A program that
    is profiled works a little more. Exit 6: some component has no profile, and it is said why.
    """
    # Here and not above: --help does not pay for it.
    from stressor.cli.profile_collect import Asked
    from stressor.cli.profile_collect import collect as collected
    from stressor.report.collected import collected_json, collected_text, exit_code

    asked = Asked(tuple(map(Component, components)), nodes, seconds, phase)
    found = collected(inventory, asked)
    render = collected_json if output == "json" else collected_text
    click.echo(render(found.collection, found.folder, found.following), nl=False)
    sys.exit(int(exit_code(found.collection)))


@profile.command()
@click.argument("file", type=_FILE)
@_SVG
@_SPEEDSCOPE
@_FORCE
@outputs("folded", says="folded: a line a stack, for flamegraph.pl.")
def show(file: Path, svg: Path | None, speedscope: Path | None, force: bool, output: str) -> None:
    """Which functions took the CPU time of FILE."""
    one = _read(file)
    scale = pair(one.profile, one.profile)
    if svg is not None:
        _write(svg, flame(one.profile, [told.heading("", one, scale.after, scale.unit)]), force)
    _write_speedscope(speedscope, (one,), force)
    if output == "folded":
        for line in folded(one.profile):
            click.echo(line)
    else:
        render = told.show_json if output == "json" else told.show_text
        click.echo(render(one, scale), nl=False)


@profile.command()
@click.argument("before", type=_EITHER)
@click.argument("after", type=_EITHER)
@click.option(
    "--cores",
    type=(click.IntRange(1), click.IntRange(1)),
    metavar="BEFORE AFTER",
    help="Shares of all cores, for machines of which the larger had as much more to do.",
)
@click.option("--component", type=_COMPONENT, help="Of two folders: all that is known of this one.")
@_SVG
@_SPEEDSCOPE
@_FORCE
@output_option
def diff(before: Path, after: Path, component: str | None, output: str, **wanted: Any) -> None:
    """Which function became slower from BEFORE to AFTER: two files, or two folders of `collect`.

    The one to look at first comes first. More load, or a busier machine, is no function's fault.
    """
    folders = {before.is_dir(), after.is_dir()}
    if len(folders) == 2:
        raise click.UsageError("name two files, or two folders that `collect` has written")
    if folders == {False}:
        if component is not None:
            raise click.UsageError("--component chooses from two folders")
        _diff(_read(before), _read(after), output, wanted)
    elif component is not None:
        from stressor.cli.profile_nights import open_night, together

        both = together(open_night(before), open_night(after), Component(component))
        _diff(*both, output, wanted, "--component", component)
    elif any(wanted.values()):
        raise click.UsageError("--svg, --speedscope and --cores of two folders need a --component")
    else:
        _show_nights(before, after, output)


@profile.command()
@click.argument("time")
@click.option("--phase", help="Only nights that were recorded under the load of this phase.")
@click.option("--cluster", help="The cluster; needed only when several are known.")
@output_option
def since(time: str, phase: str | None, cluster: str | None, output: str) -> None:
    """Which function became slower since TIME, by the nights before and after it.

    TIME is that of the first bad run, as `stressor changepoints` shows it: 2026-10-19T14:13:20Z.
    """
    from stressor.cli.metrics import unix_s
    from stressor.cli.profile_nights import nights

    _show_nights(*nights(state_dir(os.environ), cluster, unix_s(time), phase), output)


def _diff(before: Named, after: Named, output: str, wanted: dict[str, Any], *chosen: str) -> None:
    """All that two profiles say. `chosen`: the words that chose them from their folders."""
    found = told.difference(before, after, pair(before.profile, after.profile, wanted["cores"]))
    if wanted["svg"] is not None:
        lines = told.headings(found)
        drawn = differential(found.before.profile, after.profile, found.scale, lines)
        _write(wanted["svg"], drawn, wanted["force"])
    _write_speedscope(wanted["speedscope"], (before, after), wanted["force"])
    following = None if wanted["svg"] else told.drawing_command(found, *chosen)
    render = told.diff_json if output == "json" else told.diff_text
    click.echo(render(found, following), nl=False)
    sys.exit(int(found.exit_code))


def _show_nights(before: Path, after: Path, output: str) -> None:
    """Each component in short, the slower ones first."""
    from stressor.cli import profile_nights as nights
    from stressor.report.collected import compared_code, compared_json, compared_text

    one, other = nights.open_night(before), nights.open_night(after)
    found = nights.compared(one, other)
    render = compared_json if output == "json" else compared_text
    following = nights.detail_command(found)
    click.echo(render(one.collection, other.collection, found, following), nl=False)
    sys.exit(int(compared_code(found)))


def _read(path: Path) -> Named:
    """Raises ProfileError, with the file's name."""
    return Named(str(path), read(path), program_of(path))


def _write_speedscope(path: Path | None, profiles: tuple[Named, ...], force: bool) -> None:
    if path is not None:
        views = {one.name: one.profile for one in profiles}
        _write(path, speedscope(views, f"stressor {__version__}"), force)


def _write(path: Path, text: str, force: bool) -> None:
    """Raises ConfigError where a file is there already, or none can be written."""
    try:
        with path.open("w" if force else "x", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError as error:
        raise ConfigError((f"{path} exists: name another file, or add --force",)) from error
    except OSError as error:
        raise ConfigError((f"{path}: {error.strerror}",)) from error
