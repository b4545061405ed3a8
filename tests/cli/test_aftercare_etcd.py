"""The post-run diagnosis of a real three-member etcd without quorum, on loopback."""

import signal
from pathlib import Path

import pytest

from stressor import lifeline
from stressor.cli.errand import follow
from stressor.lab.places import places
from stressor.lifeline import Lifeline
from stressor.model import Host, Route, Transport
from tests.cli.test_aftercare import PLANE, Desk, breached
from tests.etcds import binary, running_etcds

HERE = (Route("127.0.0.1"),)
pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(170)]


def test_the_plan_of_a_real_diagnosis_is_shown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    with running_etcds(binary(places().cache), tmp_path / "etcds") as etcds:
        hosts = tuple(
            Host(one.name, HERE, PLANE, transport=Transport.LOCAL, etcd_data_dir=str(one.data)) for one in etcds.members
        )
        lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, hosts))
        for member in etcds.members[1:]:
            member.signal(signal.SIGSTOP)
        story, desk = breached(), Desk()
        finish = story.end()
        fact = desk.attend(story.leaders(0.0), finish, follow=follow)
    assert fact is not None, desk.screen
    stopped = [f"{one.name}: wedged: stopped" for one in etcds.members[1:]]
    assert set(stopped) <= set(fact.members), desk.screen
    assert fact.verdict == "plan for R2, nothing was done"
    assert fact.next_command == "stressor recover --cluster c --confirm c"
    assert "R2  revive members without a restart" in desk.screen[-1]
