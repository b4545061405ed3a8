"""The log writes key=value lines to stderr and a file, and its failures never stop a run."""

import io
import os
import re
import select
import stat
import sys
from pathlib import Path

import pytest
import structlog

from stressor.base.common import log
from stressor.base.common.log import LogLevel, NullLogger
from stressor.base.errors import ConfigError
from tests.support.child_process import run_isolated

STAMP = re.compile(r"timestamp=\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z ")


class GoneTerminal(io.StringIO):
    """A terminal whose other end was closed."""

    def write(self, text: str) -> int:
        raise BrokenPipeError


def _strip_timestamps(text: str) -> list[str]:
    """Check that each line starts with a timestamp, and strip it."""
    lines = text.splitlines()
    assert all(STAMP.match(line) for line in lines), lines
    return [STAMP.sub("", line) for line in lines]


def test_a_line_begins_with_time_level_event_run_phase_and_node() -> None:
    screen = io.StringIO()
    with log.open_log(LogLevel.INFO, stderr=screen) as logger:
        logger.bind(node="n1", run="r1").info("host tidied", took_s=1.23456789, phase="cpu", n=None)
        logger.warning("100% full", names=("a", "b"), ok=True)
    assert _strip_timestamps(screen.getvalue()) == [
        'level=info event="host tidied" run=r1 phase=cpu node=n1 took_s=1.23457 n=?',
        'level=warning event="100% full" names=a,b ok=true',
    ]


def test_host_output_is_escaped_to_one_printable_line() -> None:
    screen = io.StringIO()
    with log.open_log(LogLevel.INFO, stderr=screen) as logger:
        logger.info("x", detail='a "b"\nlevel=error\x1b[2J\u202e é')
    (line,) = _strip_timestamps(screen.getvalue())
    assert "é" in line
    assert line.isprintable()
    assert line.startswith('level=info event=x detail="a \\"b\\" level=error')


def test_stderr_uses_the_level_and_the_file_at_least_info(tmp_path: Path) -> None:
    file = tmp_path / "stressor.common.log"
    for level, on_screen, in_file in (
        (LogLevel.ERROR, ["e"], ["i", "w", "e"]),
        (LogLevel.INFO, ["i", "w", "e"], ["i", "w", "e"]),
        (LogLevel.DEBUG, ["d", "i", "w", "e"], ["d", "i", "w", "e"]),
    ):
        screen = io.StringIO()
        with log.open_log(level, file, screen) as logger:
            logger.debug("d")
            logger.info("i")
            logger.warning("w")
            logger.error("e")
        pattern = re.compile(r"event=(\w)")
        assert pattern.findall(screen.getvalue()) == on_screen
        assert pattern.findall(file.read_text()) == in_file
        file.unlink()


def test_the_file_is_private_and_appended_to(tmp_path: Path) -> None:
    file = tmp_path / "stressor.common.log"
    for word in ("first", "second"):
        with log.open_log(LogLevel.WARNING, file) as logger:
            logger.info(word)
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert _strip_timestamps(file.read_text()) == ["level=info event=first", "level=info event=second"]


def test_full_disk_reports_lost_lines(capsys: pytest.CaptureFixture[str]) -> None:
    with log.open_log(LogLevel.WARNING, Path("/dev/full")) as logger:
        logger.error("one")
        logger.error("two")
    assert capsys.readouterr().err == "stressor: /dev/full: 2 log lines were lost\n"


def test_stalled_reader_does_not_block_logging(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    with log.open_log(LogLevel.WARNING, pipe) as logger:
        for _ in range(200):
            logger.info("x" * 1000)
    written = os.read(reader, 1 << 20).count(b"event=")
    os.close(reader)
    assert f"{200 - written} log lines were lost" in capsys.readouterr().err
    assert 0 < written < 200


def test_truncated_line_is_terminated_before_the_next(tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    with log.open_log(LogLevel.WARNING, pipe) as logger:
        logger.info("x" * (1 << 17))
        got = b""
        for _ in range(40):
            got += _read_available(reader)
            if b"event=next" in got:
                break
            if got:
                logger.info("next")
    os.close(reader)
    first, *rest = got.decode().splitlines()
    assert re.search("event=x+$", first), "the truncated line is terminated"
    assert _strip_timestamps(rest[0]) == ["level=info event=next"]


def _read_available(reader: int) -> bytes:
    """Read what arrives within one second."""
    ready, _, _ = select.select([reader], [], [], 1.0)
    return os.read(reader, 1 << 20) if ready else b""


def test_unopenable_file_is_an_error_before_the_block_starts(tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    for file in (tmp_path / "none" / "x.log", tmp_path, pipe):
        with pytest.raises(ConfigError, match=f"{file}: cannot open the log file: "), log.open_log(LogLevel.INFO, file):
            pytest.fail("started")


def test_closed_terminal_does_not_stop_file_logging(tmp_path: Path) -> None:
    file = tmp_path / "stressor.common.log"
    closed = io.StringIO()
    closed.close()
    for screen in (GoneTerminal(), closed):
        with log.open_log(LogLevel.INFO, file, screen) as logger:
            logger.error("one")
            logger.error("two")
    assert len(_strip_timestamps(file.read_text())) == 4


def test_null_logger_and_logger_without_sinks_print_nothing(capfd: pytest.CaptureFixture[str]) -> None:
    logger = NullLogger().bind(run="r1")
    for emit in (logger.debug, logger.info, logger.warning, logger.error):
        emit("x", node="n")
    with log.open_log(LogLevel.DEBUG) as sinkless:
        sinkless.error("x")
    assert capfd.readouterr() == ("", "")


def test_global_structlog_configuration_is_untouched() -> None:
    with log.open_log(LogLevel.DEBUG) as logger:
        logger.error("x")
    assert not structlog.is_configured()


HELP = """\
import json, sys
from stressor.main import main
try:
    main(["-v", "--log-file", "/nowhere/x.log", "abort", "--help"])
except SystemExit:
    pass
print(json.dumps(sorted(sys.modules)))
"""


def test_i6_emergency_command_imports_no_log_and_no_settings(tmp_path: Path) -> None:
    result = run_isolated(sys.executable, "-c", HELP, state=tmp_path)
    assert result.returncode == 0, result.stderr
    loaded = set(re.findall(r'"([^"]+)"', result.stdout.splitlines()[-1]))
    assert "stressor.safety.abort.cli" in loaded
    forbidden = {"structlog", "yaml", "pydantic", "stressor.base.common.log", "stressor.access.config.settings"}
    assert loaded & forbidden == set()


def test_importing_the_log_module_does_not_import_structlog(tmp_path: Path) -> None:
    """The settings import the log levels, which must not import structlog."""
    code = "import sys, stressor.base.common.log; print('structlog' in sys.modules)"
    assert run_isolated(sys.executable, "-c", code, state=tmp_path).stdout == "False\n"
