"""Suggested commands are pasted into a shell, so no host or API object may control their content."""

import shlex

import pytest

from stressor.base.errors import LockHeld
from stressor.load.preflight.checks import hostname
from stressor.load.run.unlock.service import release_lease
from tests.support.fake_kube import FakeKube
from tests.support.host_readings import frame_facts, make_reading


@pytest.mark.parametrize("name", ["x';reboot;'", "$(reboot)", "ip-10-0-0-1.eu-west-1.compute.internal"])
def test_host_name_is_complete_and_quoted_in_the_remedy(name: str) -> None:
    output = frame_facts("own-name", f"name={name}", "hosts=read", "resolver=10.0.0.53")
    (finding,) = hostname.evaluate_reading(make_reading("own-name", output))
    assert finding.remedy == f"echo {shlex.quote(f'127.0.1.1 {name}')} >>/etc/hosts"


@pytest.mark.parametrize("planted", ["reboot", "stressor abort; reboot", "stressor abort --run $(reboot)"])
def test_command_planted_in_a_lease_is_never_suggested(planted: str) -> None:
    kube = FakeKube()
    kube.acquire_lease(holder="a", run="r1", abort_command=planted, expires_s=60, deadline_s=1.0)
    assert release_lease("r2", kube, kube.api.unix_s).next_command == "stressor unlock r1"
    with pytest.raises(LockHeld, match="for run r1") as held:
        kube.acquire_lease(holder="b", run="r2", abort_command="", expires_s=60, deadline_s=1.0)
    assert "reboot" not in str(held.value)
