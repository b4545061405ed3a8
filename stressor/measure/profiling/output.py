"""Print and write the results of the `stressor profile` commands."""

import sys
from pathlib import Path
from typing import Any

import click

from stressor import __version__
from stressor.base.common.fs import write_report_file
from stressor.base.errors import ConfigError
from stressor.measure.profiling import render
from stressor.measure.profiling.diff import build_scale, render_speedscope
from stressor.measure.profiling.flamegraph import render_differential_graph
from stressor.measure.profiling.render import NamedProfile
from stressor.measure.profiling.store import read_profile, read_profile_program
lazy from stressor.measure.profiling import service


def print_diff(
    before: NamedProfile, after: NamedProfile, output: str, options: dict[str, Any], *selection_args: str
) -> None:
    """Print the diff of two profiles and exit. `selection_args` selected them from their directories."""
    result = render.diff_profiles(before, after, build_scale(before.profile, after.profile, options["cores"]))
    if options["svg"] is not None:
        lines = render.format_diff_headings(result)
        svg = render_differential_graph(result.before.profile, after.profile, result.scale, lines)
        write_file(options["svg"], svg, options["force"])
    write_speedscope(options["speedscope"], (before, after), options["force"])
    next_command = None if options["svg"] else render.build_svg_command(result, *selection_args)
    render_output = render.render_diff_json if output == "json" else render.render_diff_text
    click.echo(render_output(result, next_command), nl=False)
    sys.exit(int(result.exit_code))


def print_collection_diff(before: Path, after: Path, output: str) -> None:
    """Print a summary for each component, regressed ones first, and exit."""
    old, new = service.open_collection(before), service.open_collection(after)
    comparisons = service.compare_collections(old, new)
    render_output = render.render_comparison_json if output == "json" else render.render_comparison_text
    next_command = service.build_detail_command(comparisons)
    click.echo(render_output(old.collection, new.collection, comparisons, next_command), nl=False)
    sys.exit(int(render.get_comparison_exit_code(comparisons)))


def read_named_profile(path: Path) -> NamedProfile:
    """Raises ProfileError, which names the file."""
    return NamedProfile(str(path), read_profile(path), read_profile_program(path))


def write_speedscope(path: Path | None, profiles: tuple[NamedProfile, ...], force: bool) -> None:
    if path is not None:
        views = {named.name: named.profile for named in profiles}
        write_file(path, render_speedscope(views, f"stressor {__version__}"), force)


def write_file(path: Path, text: str, force: bool) -> None:
    """Raises ConfigError if the file exists or cannot be written."""
    try:
        write_report_file(path, text, "w" if force else "x")
    except FileExistsError as error:
        raise ConfigError((f"{path} exists: choose another file, or add --force",)) from error
    except OSError as error:
        raise ConfigError((f"{path}: {error.strerror}",)) from error
