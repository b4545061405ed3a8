"""The abort script's line for a host is a format: the script writes it, and the drill reads it."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import HostState
from stressor.safety.drill.kill_methods import parse_script_line
from tests.safety.abort.test_shell_script import PLAIN, PROOF, run_with_fake_ssh


@pytest.mark.parametrize(
    ("host", "ssh_body", "state", "stopped", "start"),
    [
        ("n1", PROOF.format("STOPPED", 12), HostState.STOPPED, 12, "  n1             STOPPED      12 processes killed"),
        ("n1", PROOF.format("CLEAN", 0), HostState.CLEAN, 0, "  n1             CLEAN        "),
        ("n1", PROOF.format("UNVERIFIED", 3), HostState.UNVERIFIED, 0, "  n1             UNVERIFIED   "),
        ("n1", "exit 255", HostState.UNREACHABLE, 0, "  n1             UNREACHABLE  "),
        ("a-long-host-name", PROOF.format("STOPPED", 1), HostState.STOPPED, 1, "  a-long-host-name STOPPED      1 "),
    ],
)
def test_drill_reads_the_line_that_the_script_prints(tmp_path, host, ssh_body, state, stopped, start):
    _, lines = run_with_fake_ssh(tmp_path, ssh_body, using=["sh"], hosts=(replace(PLAIN, name=host),))
    assert lines[1].startswith(start)
    proofs = [parse_script_line(host, line) for line in lines]
    assert [(proof.state, proof.stopped) for proof in proofs if proof] == [(state, stopped)]
