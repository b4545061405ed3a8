"""The log of `stressor run`, from preparation to execution."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from stressor.base.common.log import Logger
from stressor.base.errors import ExitCode
from stressor.base.model.hosts import Inventory
from stressor.engine.controller.effects import Finish
from stressor.load.run import cli, factory, service
from tests.support import journals


@pytest.mark.slow
def test_log_pipe_always_has_a_writer_until_the_run_ends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A reader such as `cat` exits when the last writer closes, and the pipe then cannot be opened again."""
    pipe = tmp_path / "log"
    os.mkfifo(pipe)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setenv("STRESSOR_LOG_FILE", str(pipe))
    reader, chunks, start_logging = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), list[bytes](), service._start_logging
    opened = list[bool]()

    def has_writer() -> bool:
        try:
            while chunk := os.read(reader, 4096):
                chunks.append(chunk)
        except BlockingIOError:
            return True
        return False

    def record_open(screen: SimpleNamespace) -> object:
        opened.append(has_writer())
        return start_logging(screen)

    def prepare(_options: object, screen: SimpleNamespace, log: Logger) -> tuple[factory.RunRequest, None]:
        log.info("prepared")
        return factory.RunRequest(journals.PLAN, Inventory("lab", ()), None, {}, 0.5, "", screen), None  # type: ignore[arg-type]

    def execute(request: factory.RunRequest) -> tuple[Finish, None]:
        request.log.info("executed")
        return Finish(ExitCode.BREACH, "stopped"), None

    monkeypatch.setattr(service, "_start_logging", record_open)
    monkeypatch.setattr(service, "prepare_request", prepare)
    monkeypatch.setattr(service, "NonBlockingStream", lambda _: SimpleNamespace(write=len, drain=lambda: None))
    monkeypatch.setattr(service, "execute_run", execute)
    try:
        result = CliRunner().invoke(cli.run, ["smoke"])
        assert not has_writer()
    finally:
        os.close(reader)
    assert result.exit_code == ExitCode.BREACH, result.exception
    assert all(opened[1:])
    assert [b"prepared" in line for line in b"".join(chunks).splitlines()] == [True, False]
