"""Writing and exporting the abort script."""

import stat
from pathlib import Path

import pytest

from stressor.access.state.lifeline import lock_lifeline
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Route
from stressor.safety.abort.shell_script import export_script
from stressor.safety.cluster.lifeline_update import publish_lifeline

PLAIN = Host("node1", (Route("10.0.0.1", 22, "root", "/keys/id", "ssh-ed25519 AAAA"),))


@pytest.mark.slow
def test_script_is_written_under_the_lifeline_lock(tmp_path: Path) -> None:
    """A drill that ends while another publishes must not overwrite the script with an older one."""
    publish_lifeline(tmp_path, "lab", (PLAIN,), 1.0)
    with lock_lifeline(tmp_path, "lab"), pytest.raises(ConfigError, match="another process holds"):
        publish_lifeline(tmp_path, "lab", (PLAIN,), 2.0)


def test_the_script_can_be_exported_to_a_file_or_into_a_folder(tmp_path: Path) -> None:
    path = publish_lifeline(tmp_path, "lab", (PLAIN,), 1.0).path
    original = path.with_name("abort-lab.sh").read_bytes()
    for target in (tmp_path / "mine.sh", tmp_path):
        written = export_script(tmp_path, "lab", target)
        assert written.read_bytes() == original
        assert stat.S_IMODE(written.stat().st_mode) == 0o700
    assert written == tmp_path / "abort-lab.sh"
    with pytest.raises(ConfigError, match="cannot be written"):
        export_script(tmp_path, "lab", tmp_path / "nosuch" / "mine.sh")
