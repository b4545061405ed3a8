"""Tests for logging setup from the settings."""

import sys
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.config import cli as config_cli
from stressor.access.config.settings import Settings
from stressor.base.common.log import LogLevel

SETTINGS = Settings(Path("/s"), Path("/i"), None, 1.0, None, LogLevel.WARNING)


@pytest.mark.parametrize(
    ("level", "has_progress", "is_logged"),
    [
        (LogLevel.WARNING, False, True),
        (LogLevel.WARNING, True, False),
        (LogLevel.ERROR, True, False),
        (LogLevel.INFO, True, True),
        (LogLevel.DEBUG, True, True),
    ],
)
def test_log_appears_beside_progress_output_only_when_verbose(
    level: LogLevel, has_progress: bool, is_logged: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    screen = sys.stderr if has_progress else None
    with config_cli.start_logging(replace(SETTINGS, log_level=level), screen) as log:
        log.error("x")
    assert ("event=x" in capsys.readouterr().err) is is_logged


def test_log_file_is_written_when_progress_is_shown(tmp_path: Path) -> None:
    file = tmp_path / "x.log"
    with config_cli.start_logging(replace(SETTINGS, log_file=file), sys.stderr) as log:
        log.info("x")
    assert "event=x" in file.read_text()


def test_global_flags_are_empty_outside_a_command() -> None:
    assert config_cli.get_global_flags() == {}
