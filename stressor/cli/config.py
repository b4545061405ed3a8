"""The `stressor config` command, and logging setup from the resolved settings."""

import difflib
import os
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

import click

from stressor.cli.logs import given
from stressor.cli.output import output_option
from stressor.config.layers import KEYS, ConfigFile, Given, Key, Layer, Origin
from stressor.config.settings import Resolved, resolve
from stressor.errors import ExitCode
from stressor.report.document import render_json_document
from stressor.report.lines import escape_to_ascii

PREFIX = "STRESSOR_"
OTHER_VARIABLES = (
    "STRESSOR_BUILD_URL",
    "STRESSOR_CACHE",
    "STRESSOR_CONFIG",
    "STRESSOR_REVISION",
    "STRESSOR_STATE",
)
"""stressor's environment variables that have no config file key."""


@click.group()
def config() -> None:
    """Show the effective settings and where they come from."""


@config.command("view")
@click.option("--show-origin", is_flag=True, help="Show the source of each value and the values it overrides.")
@output_option
def view(show_origin: bool, output: str) -> None:
    """Print the effective value of every setting. Read-only.

    Precedence: options, STRESSOR_* variables, the project's stressor.yaml, the user config file, the system config
    file, defaults. Exits with 2 and lists every error if a file is invalid.

    \b
    Example:
      stressor config view --show-origin
    """
    found = resolve(os.environ, flags=given())
    warnings = (*found.warnings, *strangers(os.environ))
    if output == "json":
        click.echo(as_json(found, warnings), nl=False)
        return
    for line in as_text(found, show_origin):
        click.echo(line)
    for warning in warnings:
        click.echo(f"WARNING  {escape_to_ascii(warning)}", err=True)


def strangers(env: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each STRESSOR_* variable that resembles a known one.

    Others are ignored, because Kubernetes sets such variables for a Service named stressor.
    """
    known = {*(key.variable for key in KEYS), *OTHER_VARIABLES}
    words = sorted(name.removeprefix(PREFIX) for name in known)
    for name in sorted(env):
        near = difflib.get_close_matches(name.removeprefix(PREFIX), words, n=1)
        if name.startswith(PREFIX) and name not in known and near:
            yield f"${name} is not a known variable (did you mean ${PREFIX}{near[0]}?)"


def as_text(found: Resolved, show_origin: bool) -> Iterator[str]:
    """Yield `key = value` lines. `show_origin` adds sources, overridden values and the config files."""
    rows = list(_rows(found, overridden=show_origin))
    if not show_origin:
        yield from (line for _, line in rows)
        return
    width = max(len(origin) for origin, _ in rows)
    yield from (f"{origin:<{width}}  {line}" for origin, line in rows)
    yield ""
    yield from map(_file_line, found.files)


def _rows(found: Resolved, overridden: bool) -> Iterator[tuple[str, str]]:
    for setting in found.settings:
        key = setting.key
        yield _row(setting.given.origin, f"{key.name} = {key.shown(setting.given.value)}")
        for one in setting.overridden if overridden else ():
            yield _row(one.origin, f"  overrides {key.shown(one.value)}")
    yield _row(found.state_origin, f"state = {found.state_dir}")


def _row(origin: Origin, line: str) -> tuple[str, str]:
    return escape_to_ascii(str(origin)), escape_to_ascii(line)


def _file_line(file: ConfigFile) -> str:
    if file.path is None:
        return f"{file.layer:<8} no stressor.yaml in this directory or its parents"
    state = "" if file.exists else "  (does not exist)"
    return f"{file.layer:<8} {escape_to_ascii(str(file.path))}{state}"


def as_json(found: Resolved, warnings: Iterable[str]) -> str:
    """Render the settings as one JSON object. Durations are in seconds; unset values are null."""
    facts = {
        "settings": [
            *(
                {
                    **_given(one.key, one.given),
                    "overrides": [_given(one.key, lower) for lower in one.overridden],
                }
                for one in found.settings
            ),
            {"key": "state", "value": str(found.state_dir), **_origin(found.state_origin)},
        ],
        "files": [{"layer": f.layer, "path": _text(f.path), "exists": f.exists} for f in found.files],
        "warnings": list(warnings),
    }
    return render_json_document("pass", ExitCode.PASS, _next(found), facts)


def _next(found: Resolved) -> str:
    if found.given("inventory").value is None:
        return "export STRESSOR_INVENTORY=FILE"
    return "stressor preflight"


def _given(key: Key, one: Given) -> dict[str, object]:
    return {"key": key.name, "value": one.value, **_origin(one.origin)}


def _origin(origin: Origin) -> dict[str, object]:
    """`file` and `line` are null unless the value comes from a file."""
    in_file = origin.layer in (Layer.PROJECT, Layer.USER, Layer.SYSTEM)
    return {
        "layer": origin.layer,
        "origin": str(origin),
        "file": origin.name if in_file else None,
        "line": origin.line if in_file else None,
    }


def _text(path: Path | None) -> str | None:
    return None if path is None else str(path)
