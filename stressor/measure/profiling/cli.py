"""`stressor profile`: show where a Go program spends CPU time, and which functions regressed."""

import os
import sys
from pathlib import Path
from typing import Any

import click

from stressor.base.common.options import output_option, output_option_with, parse_timestamp
from stressor.base.common.parameters import Duration
from stressor.measure.profiling.model import MAX_RECORDING_S, KubeComponent
lazy from stressor.access.state.lifeline import get_state_dir
lazy from stressor.measure.profiling import render
lazy from stressor.measure.profiling.diff import build_scale, format_folded_stacks
lazy from stressor.measure.profiling.flamegraph import render_flame_graph
lazy from stressor.measure.profiling.output import (
    print_collection_diff,
    print_diff,
    read_named_profile,
    write_file,
    write_speedscope,
)
lazy from stressor.measure.profiling.service import (
    CollectOptions,
    collect_profiles,
    find_collections_around,
    merge_common_hosts,
    open_collection,
)

_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)
_FILE_OR_DIR = click.Path(exists=True, path_type=Path)
_OUTPUT_FILE = click.Path(dir_okay=False, path_type=Path)
_SVG = click.option("--svg", type=_OUTPUT_FILE, help="Write a flame graph to this SVG file.")
_SPEEDSCOPE = click.option(
    "--speedscope", type=_OUTPUT_FILE, help="Write a file for the profile viewer speedscope.app."
)
_FORCE = click.option("--force", is_flag=True, help="Let --svg and --speedscope overwrite an existing file.")
_COMPONENT = click.Choice([str(component) for component in KubeComponent])


@click.group()
def profile() -> None:
    """Collect and compare CPU profiles of Kubernetes components.

    Works with pprof profiles of Go programs such as kubelet, kube-apiserver and etcd. Only `collect` contacts a
    cluster; the other commands read files.

    \b
    Example:
      stressor profile diff before.pb.gz after.pb.gz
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
    type=Duration(click.IntRange(1, MAX_RECORDING_S)),
    default=30,
    show_default=True,
    help=f"Profile length, in seconds or like 1m; at most {MAX_RECORDING_S}s. Components are recorded in parallel.",
)
@click.option(
    "--phase", default="", help="Wait for a run on this machine to reach the load of this phase, then record."
)
@output_option
def collect_command(
    inventory: str | None, components: tuple[str, ...], nodes: tuple[str, ...], seconds: int, phase: str, output: str
) -> None:
    """Record CPU profiles of the cluster's components for later comparison.

    Kubelets and API servers are profiled through the API; etcd, the controller manager and the scheduler
    over SSH. Profiling adds a little CPU load. Exits with 6 if a component has no profile.

    \b
    Example:
      stressor profile collect --component kubelet --seconds 60
    """
    options = CollectOptions(tuple(map(KubeComponent, components)), nodes, seconds, phase)
    result = collect_profiles(inventory, options)
    render_output = render.render_collection_json if output == "json" else render.render_collection_text
    click.echo(render_output(result.collection, result.folder, result.next_command), nl=False)
    sys.exit(int(render.get_collection_exit_code(result.collection)))


@profile.command("show")
@click.argument("file", type=_FILE, help="CPU profile in pprof format.")
@_SVG
@_SPEEDSCOPE
@_FORCE
@output_option_with("folded", help_text="Output format. folded prints one stack per line, for flamegraph.pl.")
def show_command(file: Path, svg: Path | None, speedscope: Path | None, force: bool, output: str) -> None:
    """Show which functions use the most CPU time in the profile FILE."""
    named = read_named_profile(file)
    scale = build_scale(named.profile, named.profile)
    if svg is not None:
        heading = render.format_heading("", named, scale.after, scale.unit)
        write_file(svg, render_flame_graph(named.profile, [heading]), force)
    write_speedscope(speedscope, (named,), force)
    if output == "folded":
        for line in format_folded_stacks(named.profile):
            click.echo(line)
    else:
        render_output = render.render_profile_json if output == "json" else render.render_profile_text
        click.echo(render_output(named, scale), nl=False)


@profile.command("diff")
@click.argument("before", type=_FILE_OR_DIR, help="Baseline profile, or a directory written by `collect`.")
@click.argument("after", type=_FILE_OR_DIR, help="Profile or directory to compare with it.")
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
def diff_command(before: Path, after: Path, component: str | None, output: str, **options: Any) -> None:
    """Show which functions got slower from BEFORE to AFTER.

    The most likely cause is listed first. Changes that more load or a busier machine can explain are ignored.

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
        print_diff(read_named_profile(before), read_named_profile(after), output, options)
    elif component is not None:
        merged_profiles = merge_common_hosts(open_collection(before), open_collection(after), KubeComponent(component))
        print_diff(*merged_profiles, output, options, "--component", component)
    elif any(options.values()):
        raise click.UsageError("with two directories, --svg, --speedscope and --cores need --component")
    else:
        print_collection_diff(before, after, output)


@profile.command("since")
@click.argument("time", help="Start of the first bad run, as `stressor changepoints` shows it.")
@click.option("--phase", help="Use only profiles recorded under the load of this phase.")
@click.option("--cluster", help="Cluster name. Needed only if several clusters have profiles.")
@output_option
def since_command(time: str, phase: str | None, cluster: str | None, output: str) -> None:
    """Compare the profiles recorded just before and just after TIME.

    \b
    Example:
      stressor profile since 2026-10-19T14:13:20Z
    """
    print_collection_diff(
        *find_collections_around(get_state_dir(os.environ), cluster, parse_timestamp(time), phase), output
    )
