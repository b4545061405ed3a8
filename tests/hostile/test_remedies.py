"""Suggested commands are pasted into a shell, so no host or API object may control their content."""

import shlex

import pytest

from stressor.checks import own_name
from stressor.cli.unlock import _release_lease
from stressor.errors import LockHeld
from stressor.testing.kube import FakeKube
from tests.checks.readings import frame_facts, make_reading


@pytest.mark.parametrize("name", ["x';reboot;'", "$(reboot)", "ip-10-0-0-1.eu-west-1.compute.internal"])
def test_the_name_of_a_host_is_whole_and_one_word_in_its_remedy(name: str) -> None:
    said = frame_facts("own-name", f"name={name}", "hosts=read", "resolver=10.0.0.53")
    (found,) = own_name.evaluate_reading(make_reading("own-name", said))
    assert found.remedy == f"echo {shlex.quote(f'127.0.1.1 {name}')} >>/etc/hosts"


@pytest.mark.parametrize("planted", ["reboot", "stressor abort; reboot", "stressor abort --run $(reboot)"])
def test_a_lease_offers_no_command_but_an_abort(planted: str) -> None:
    kube = FakeKube()
    kube.acquire_lease(holder="a", run="r1", abort_command=planted, expires_s=60, deadline_s=1.0)
    assert _release_lease("r2", kube, kube.api.unix_s).next_command == "stressor unlock r1"
    with pytest.raises(LockHeld, match="for run r1") as held:
        kube.acquire_lease(holder="b", run="r2", abort_command="", expires_s=60, deadline_s=1.0)
    assert "reboot" not in str(held.value)
