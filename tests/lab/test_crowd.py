"""The `crowd` fault."""

import pytest
from click.testing import CliRunner

from stressor.lab import cli
from stressor.lab.crowd import require_free_pids
from stressor.lab.errors import LabRefused

COUNT_CROWD = "pgrep -cxf 'sleep 3600'; grep -c ' /run/lab-crowd' /proc/self/mounts; true"


def test_crowd_that_would_use_up_the_machines_pids_is_refused(tmp_path):
    (tmp_path / "sys/kernel").mkdir(parents=True)
    (tmp_path / "sys/kernel/pid_max").write_text("32768\n")
    (tmp_path / "sys/kernel/threads-max").write_text("190000\n")
    (tmp_path / "loadavg").write_text("0.1 0.1 0.1 2/768 999\n")
    require_free_pids(28000, tmp_path)
    with pytest.raises(LabRefused, match="needs 28001 processes, and this machine can spare 28000"):
        require_free_pids(28001, tmp_path)


def test_size_options_are_refused_for_other_faults():
    result = CliRunner().invoke(cli.lab, ["break", "sshd", "no-such-host", "--mounts", "0"])
    assert result.exit_code != 0
    assert "apply to crowd, not to sshd" in result.output


@pytest.mark.lab
@pytest.mark.timeout(4000)
def test_crowd_replaces_an_earlier_one_and_heal_removes_it(lab):
    def count_crowd(name):
        return lab.ssh(lab.get_host(name), COUNT_CROWD).split()

    lab.run_command("break", "crowd", "node2")
    assert count_crowd("node2") == ["2000", "1000"]
    assert count_crowd("node1") == ["0", "0"]
    lab.run_command("break", "crowd", "node2", "--processes", "30", "--mounts", "7")
    assert count_crowd("node2") == ["30", "7"]
    lab.run_command("heal")
    assert count_crowd("node2") == ["0", "0"]
