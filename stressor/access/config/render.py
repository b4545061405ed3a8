"""Render the resolved settings as text and JSON."""

from collections.abc import Iterable, Iterator

from stressor.access.config.settings import (
    ConfigFile,
    ConfigLayer,
    ResolvedSettings,
    SettingKey,
    SettingOrigin,
    SourcedValue,
)
from stressor.base.common.text import escape_unprintable, render_json_document
from stressor.base.errors import ExitCode


def render_text(resolved: ResolvedSettings, show_origin: bool) -> Iterator[str]:
    """Yield `key = value` lines. `show_origin` adds sources, overridden values and the config files."""
    rows = list(_build_rows(resolved, overridden=show_origin))
    if not show_origin:
        yield from (line for _, line in rows)
        return
    width = max(len(origin) for origin, _ in rows)
    yield from (f"{origin:<{width}}  {line}" for origin, line in rows)
    yield ""
    yield from map(_format_config_file, resolved.files)


def _build_rows(resolved: ResolvedSettings, overridden: bool) -> Iterator[tuple[str, str]]:
    for setting in resolved.settings:
        key = setting.key
        yield _build_row(setting.effective.origin, f"{key.name} = {key.format_value(setting.effective.value)}")
        for lower in setting.overridden if overridden else ():
            yield _build_row(lower.origin, f"  overrides {key.format_value(lower.value)}")
    yield _build_row(resolved.state_origin, f"state = {resolved.state_dir}")


def _build_row(origin: SettingOrigin, line: str) -> tuple[str, str]:
    return escape_unprintable(str(origin)), escape_unprintable(line)


def _format_config_file(file: ConfigFile) -> str:
    if file.path is None:
        return f"{file.layer:<8} no stressor.yaml in this directory or its parents"
    state = "" if file.exists else "  (does not exist)"
    return f"{file.layer:<8} {escape_unprintable(str(file.path))}{state}"


def render_json(resolved: ResolvedSettings, warnings: Iterable[str]) -> str:
    """Render the settings as one JSON object. Durations are in seconds; unset values are null."""
    facts = {
        "settings": [
            *(
                {
                    **_encode_value(setting.key, setting.effective),
                    "overrides": [_encode_value(setting.key, lower) for lower in setting.overridden],
                }
                for setting in resolved.settings
            ),
            {"key": "state", "value": str(resolved.state_dir), **_encode_origin(resolved.state_origin)},
        ],
        "files": [{"layer": f.layer, "path": f.path and str(f.path), "exists": f.exists} for f in resolved.files],
        "warnings": list(warnings),
    }
    return render_json_document("pass", ExitCode.PASS, _suggest_next_command(resolved), facts)


def _suggest_next_command(resolved: ResolvedSettings) -> str:
    if resolved.get_effective("inventory").value is None:
        return "export STRESSOR_INVENTORY=FILE"
    return "stressor preflight"


def _encode_value(key: SettingKey, sourced: SourcedValue) -> dict[str, object]:
    return {"key": key.name, "value": sourced.value, **_encode_origin(sourced.origin)}


def _encode_origin(origin: SettingOrigin) -> dict[str, object]:
    """`file` and `line` are null unless the value comes from a file."""
    in_file = origin.layer in (ConfigLayer.PROJECT, ConfigLayer.USER, ConfigLayer.SYSTEM)
    return {
        "layer": origin.layer,
        "origin": str(origin),
        "file": origin.name if in_file else None,
        "line": origin.line if in_file else None,
    }
