"""A missing host differs from a missing network. Uses the kernel's own errors, in a private network namespace."""

import subprocess
import sys

import pytest

from tests.support.paths import ROOT

_SETUP = """
ip link set lo up
ip link add near type veth peer name far
ip address add 192.0.2.1/24 dev near
ip link set near up
ip link set far up
exec "$@"
"""
_PROBE = """
import pathlib, sys
from stressor.base.model.hosts import Route
from stressor.access.ssh.dialer import HandshakeLimiter
from stressor.access.ssh.liveness import find_network_path, probe_liveness
from tests.support.sshd import running_sshd

print(find_network_path(Route("192.0.2.2")), find_network_path(Route("198.51.100.2")))
with running_sshd(pathlib.Path(sys.argv[1])) as bastion:
    for jumps in ((), (bastion.route(),)):
        print(probe_liveness(Route("192.0.2.2", jumps=jumps), HandshakeLimiter()).liveness.name)
"""


@pytest.mark.ssh
@pytest.mark.slow
def test_missing_neighbour_is_silent_and_missing_network_has_no_path(tmp_path):
    argv = ("unshare", "--net", "sh", "-ec", _SETUP, "sh", sys.executable, "-c", _PROBE, str(tmp_path))
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, timeout=50, check=False)
    assert done.stdout.splitlines() == ["(('192.0.2.1', 0),) None", "SILENT", "SILENT"], done.stderr
