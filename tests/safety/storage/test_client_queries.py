"""Running storage clients as child processes: parsed output, or an error that says why."""

import time
from pathlib import Path

import pytest

from stressor.base.common.concurrency import Deadline
from stressor.safety.storage.clients import StorageQueryError, run_client_query
from tests.support.fake_storage_clients import install_fake_programs


def run_query(*argv: str, seconds: float = 10.0) -> str:
    return run_client_query(argv, lambda output: output.strip() or None, Deadline.after(seconds))


def test_stdout_is_returned_and_arguments_are_not_expanded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_programs(tmp_path, monkeypatch, ceph='echo warning >&2; printf "%s\\n" "$2"')
    assert run_query("ceph", "osd", "$(reboot); a b") == "$(reboot); a b"


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("exit 13", "`ceph` exited with status 13; to see why, run: ceph osd tree"),
        ("kill -9 $$", "`ceph` exited with status -9; to see why, run: ceph osd tree"),
        ("exit 0", "truncated or unexpected output from: ceph osd tree"),
    ],
)
def test_failure_or_empty_output_raises_query_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, message: str
) -> None:
    install_fake_programs(tmp_path, monkeypatch, ceph=script)
    with pytest.raises(StorageQueryError) as raised:
        run_query("ceph", "osd", "tree")
    assert str(raised.value) == message


def test_client_output_is_not_included_in_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A parser may quote the offending line of ceph.conf or clouds.yaml."""
    install_fake_programs(tmp_path, monkeypatch, ceph='echo "line 3: key = AQBsecret==" | tee /dev/stderr; exit 1')
    with pytest.raises(StorageQueryError) as raised:
        run_query("ceph", "osd", "tree")
    assert "AQB" not in str(raised.value)


def test_hanging_client_is_killed_with_its_children(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pid, seconds = tmp_path / "pid", 0.2
    install_fake_programs(tmp_path, monkeypatch, ceph=f'sleep 60 & echo $! > "{pid}.new"; mv "{pid}.new" "{pid}"; wait')
    while not pid.exists() and seconds < 60:  # A busy machine takes longer to start it.
        with pytest.raises(StorageQueryError, match="timed out"):
            run_query("ceph", seconds=seconds)
        seconds *= 3
    child = Path("/proc", pid.read_text().strip(), "stat")
    for _ in range(100):
        if not child.exists() or child.read_text().split()[2] == "Z":
            return
        time.sleep(0.02)
    pytest.fail("the program's child is still running")


def test_a_program_that_is_not_installed_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_programs(tmp_path, monkeypatch)
    with pytest.raises(StorageQueryError, match="`openstack` could not be started: No such file"):
        run_query("openstack", "server", "list")
