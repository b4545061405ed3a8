"""No command hangs on a named pipe or reads a device without end."""

import os

import pytest

from stressor.base.common import userfile
from stressor.main import main


@pytest.mark.parametrize("path", ["./pipe", "/dev/zero"])
@pytest.mark.parametrize(
    "command",
    [
        "plan {} --inventory inventory.yaml",
        "plan smoke --inventory {}",
        "--config {} plan smoke",
        "diagnose --answers {}",
        "init --dry-run --offline --hosts {}",
        "init --dry-run --offline --from-ansible {}",
        "report {}",
    ],
)
def test_pipe_or_device_is_a_usage_error(command, path, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setenv("STRESSOR_CONFIG", os.devnull)
    monkeypatch.setattr(userfile, "WRITER_TIMEOUT_S", 0.0)
    monkeypatch.setattr(userfile, "MAX_DATA_BYTES", 2**20)
    os.mkfifo("pipe")
    with pytest.raises(SystemExit) as exit_info:
        main(command.format(path).split())
    message = capsys.readouterr().err
    assert exit_info.value.code == 2
    assert any(cause in message for cause in ("named pipe", "not a regular", "is larger than"))
