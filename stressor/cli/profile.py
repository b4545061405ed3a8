"""`stressor profile`: show where a Go program spends CPU time, and which functions regressed."""

import os
import sys
from pathlib import Path
from typing import Any

import click

from stressor import __version__
from stressor.cli.output import output_option, outputs
from stressor.engine.profile_folder import program_of, read
from stressor.errors import ConfigError
from stressor.lifeline import get_state_dir
from stressor.profiles.change import pair
from stressor.profiles.components import Component
from stressor.profiles.flame import differential, flame
from stressor.profiles.stacks import folded, speedscope
from stressor.report import profiles as profile_report
from stressor.report.profiles import Named

_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)
_EITHER = click.Path(exists=True, path_type=Path)
_OUT = click.Path(dir_okay=False, path_type=Path)
_SVG = click.option("--svg", type=_OUT, help="Write a flame graph to this SVG file.")
_SPEEDSCOPE = click.option("--speedscope", type=_OUT, help="Write a file for the profile viewer speedscope.app.")
_FORCE = click.option("--force", is_flag=True, help="Let --svg and --speedscope overwrite an existing file.")
_COMPONENT = click.Choice([str(one) for one in Component])
MOST_S = 300
"""With a longer recording, a server with many busy cores exceeds the decoder's stack limit."""


@click.group()
def profile() -> None:
    """Collect and compare CPU profiles of Kubernetes components.

    Works with pprof profiles of Go programs such as kubelet, kube-apiserver and etcd. Only `collect` contacts a
    cluster; the other commands read files.
    """


@profile.command("collect")
@click.option("--inventory", help="Path of the Ansible inventory (YAML). Default: $STRESSOR_INVENTORY.")
@click.option(
    "--component",
    "components",
    multiple=True,
    type=_COMPONENT,
    help="Profile only this component. Repeatable.  [default: all]",
)
@click.option(
    "--node",
    "nodes",
    multiple=True,
    metavar="HOST",
    help="Profile only on this inventory host. Repeatable.  [default: all]",
)
@click.option(
    "--seconds",
    type=click.IntRange(1, MOST_S),
    default=30,
    show_default=True,
    help="Recording duration. All components are recorded in parallel.",
)
@click.option(
    "--phase",
    default="",
    help="Wait for a run on this machine to reach the load of this phase, then record.",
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
    """Record CPU profiles of the cluster's components for later comparison.

    Kubelets and API servers are profiled through the API; etcd, the controller manager and the scheduler
    over SSH. Profiling adds a little CPU load. Exits with 6 if a component has no profile.

    \b
    Example:
      stressor profile collect --component kubelet --seconds 60
    """
    # Imported lazily to keep --help fast.
    from stressor.cli.profile_collect import Asked
    from stressor.cli.profile_collect import collect as collect_profiles
    from stressor.report.collected import collected_json, collected_text, exit_code

    asked = Asked(tuple(map(Component, components)), nodes, seconds, phase)
    found = collect_profiles(inventory, asked)
    render = collected_json if output == "json" else collected_text
    click.echo(render(found.collection, found.folder, found.following), nl=False)
    sys.exit(int(exit_code(found.collection)))


@profile.command("show")
@click.argument("file", type=_FILE)
@_SVG
@_SPEEDSCOPE
@_FORCE
@outputs("folded", says="Output format. folded prints one stack per line, for flamegraph.pl.")
def show(file: Path, svg: Path | None, speedscope: Path | None, force: bool, output: str) -> None:
    """Show which functions use the most CPU time in the profile FILE."""
    one = _read(file)
    scale = pair(one.profile, one.profile)
    if svg is not None:
        _write(svg, flame(one.profile, [profile_report.heading("", one, scale.after, scale.unit)]), force)
    _write_speedscope(speedscope, (one,), force)
    if output == "folded":
        for line in folded(one.profile):
            click.echo(line)
    else:
        render = profile_report.show_json if output == "json" else profile_report.show_text
        click.echo(render(one, scale), nl=False)


@profile.command("diff")
@click.argument("before", type=_EITHER)
@click.argument("after", type=_EITHER)
@click.option(
    "--cores",
    type=(click.IntRange(1), click.IntRange(1)),
    metavar="BEFORE AFTER",
    help="Core counts of the two machines. Use this if the load scaled with the core count.",
)
@click.option("--component", type=_COMPONENT, help="With two directories: show the details of this component.")
@_SVG
@_SPEEDSCOPE
@_FORCE
@output_option
def diff(before: Path, after: Path, component: str | None, output: str, **wanted: Any) -> None:
    """Show which functions got slower from BEFORE to AFTER.

    Give two profile files, or two directories written by `collect`. The most likely cause is listed
    first. Changes that more load or a busier machine can explain are ignored.

    \b
    Example:
      stressor profile diff before.pb.gz after.pb.gz --svg diff.svg
    """
    folders = {before.is_dir(), after.is_dir()}
    if len(folders) == 2:
        raise click.UsageError("give two files, or two directories written by `collect`")
    if folders == {False}:
        if component is not None:
            raise click.UsageError("--component needs two directories")
        _diff(_read(before), _read(after), output, wanted)
    elif component is not None:
        from stressor.cli.profile_nights import open_night, together

        both = together(open_night(before), open_night(after), Component(component))
        _diff(*both, output, wanted, "--component", component)
    elif any(wanted.values()):
        raise click.UsageError("with two directories, --svg, --speedscope and --cores need --component")
    else:
        _show_nights(before, after, output)


@profile.command("since")
@click.argument("time")
@click.option("--phase", help="Use only profiles recorded under the load of this phase.")
@click.option("--cluster", help="Cluster name. Needed only if several clusters have profiles.")
@output_option
def since(time: str, phase: str | None, cluster: str | None, output: str) -> None:
    """Compare the profiles recorded just before and just after TIME.

    TIME is that of the first bad run, as `stressor changepoints` shows it: 2026-10-19T14:13:20Z.
    """
    from stressor.cli.metrics import parse_timestamp
    from stressor.cli.profile_nights import nights

    _show_nights(*nights(get_state_dir(os.environ), cluster, parse_timestamp(time), phase), output)


def _diff(before: Named, after: Named, output: str, wanted: dict[str, Any], *chosen: str) -> None:
    """Print the diff of two profiles and exit. `selection_args` selected them from their directories."""
    found = profile_report.difference(before, after, pair(before.profile, after.profile, wanted["cores"]))
    if wanted["svg"] is not None:
        lines = profile_report.headings(found)
        drawn = differential(found.before.profile, after.profile, found.scale, lines)
        _write(wanted["svg"], drawn, wanted["force"])
    _write_speedscope(wanted["speedscope"], (before, after), wanted["force"])
    following = None if wanted["svg"] else profile_report.drawing_command(found, *chosen)
    render = profile_report.diff_json if output == "json" else profile_report.diff_text
    click.echo(render(found, following), nl=False)
    sys.exit(int(found.exit_code))


def _show_nights(before: Path, after: Path, output: str) -> None:
    """Print a summary for each component, regressed ones first, and exit."""
    from stressor.cli import profile_nights
    from stressor.report.collected import compared_code, compared_json, compared_text

    one, other = profile_nights.open_night(before), profile_nights.open_night(after)
    found = profile_nights.compared(one, other)
    render = compared_json if output == "json" else compared_text
    following = profile_nights.detail_command(found)
    click.echo(render(one.collection, other.collection, found, following), nl=False)
    sys.exit(int(compared_code(found)))


def _read(path: Path) -> Named:
    """Raises ProfileError, which names the file."""
    return Named(str(path), read(path), program_of(path))


def _write_speedscope(path: Path | None, profiles: tuple[Named, ...], force: bool) -> None:
    if path is not None:
        views = {one.name: one.profile for one in profiles}
        _write(path, speedscope(views, f"stressor {__version__}"), force)


def _write(path: Path, text: str, force: bool) -> None:
    """Raises ConfigError if the file exists or cannot be written."""
    try:
        with path.open("w" if force else "x", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError as error:
        raise ConfigError((f"{path} exists: choose another file, or add --force",)) from error
    except OSError as error:
        raise ConfigError((f"{path}: {error.strerror}",)) from error
