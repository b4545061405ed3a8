"""Recovery of three real etcd members on loopback. Diagnosis and kills are real; systemctl is a fake."""

import base64
import contextlib
import signal
import urllib.error
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from stressor.core.aftermath import complaints
from stressor.core.ladder import NotNeeded, Rung
from stressor.core.member import USER_HZ
from stressor.lab.places import places
from tests.engine.recover_site import identity
from tests.engine.ward import Ward
from tests.etcds import Etcds, binary, running_etcds

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(170)]

KEY = {"key": "a2VwdA=="}


@pytest.fixture
def options() -> tuple[str, ...]:
    return ()


@pytest.fixture
def etcds(tmp_path: Path, options: tuple[str, ...]) -> Iterator[Etcds]:
    with running_etcds(binary(places().cache), tmp_path / "etcds", *options) as whole:
        whole.ask(whole.members[0], "/v3/kv/put", KEY | {"value": "eWVz"})
        yield whole


def kept(etcds: Etcds) -> list[object]:
    """Return the acknowledged key from each member."""
    asked = [etcds.ask(one, "/v3/kv/range", KEY | {"serializable": True}) for one in etcds.members]
    return [one["kvs"] for one in asked]


Break = Callable[[Etcds], None]


@pytest.mark.parametrize("without_reviving", [False, True])
def test_two_stopped_members_of_three(ward: Ward, without_reviving: bool) -> None:
    """SIGCONT is enough. If that level was already attempted, the members are killed and restarted together."""
    etcds = ward.etcds
    before = [(one.data.stat().st_ino, one.process) for one in etcds.members]
    was = kept(etcds)
    for one in etcds.members[:2]:
        one.signal(signal.SIGSTOP)
    tried = frozenset({(Rung.REVIVE, name) for name in ("n1", "n2")})
    climbed = ward.recover(tried if without_reviving else frozenset())
    assert isinstance(climbed.decision, NotNeeded), climbed.decision
    rung = Rung.RESTART_ALL if without_reviving else Rung.REVIVE
    assert [(one.plan.rung, one.whole) for one in climbed.performed] == [(rung, True)]
    assert kept(etcds) == was
    assert [one.data.stat().st_ino for one in etcds.members] == [inode for inode, _ in before]
    after = ward.observe(True)
    assert complaints(ward.seen[0], after) == ()
    assert {len(own.hashes) for own in after} == {1}
    assert len({own.hashes for own in after}) == 1


@pytest.mark.parametrize("options", [("--quota-backend-bytes=16777216",)])
@pytest.mark.parametrize("tool", ["curl", "openssl"])
def test_a_full_quota(ward: Ward, tool: str) -> None:
    """Old revisions fill the quota. The db is compacted and defragmented, and the alarms are cleared."""
    etcds, value = ward.etcds, base64.b64encode(b"x" * 1_000_000).decode()
    with contextlib.suppress(urllib.error.HTTPError):
        for _ in range(40):
            etcds.ask(etcds.members[0], "/v3/kv/put", {"key": "ZnVsbA==", "value": value})
    for site in ward.sites.values():
        if tool == "openssl":
            site.hide("curl")
    climbed = ward.recover(yes=True)
    failed = [one for each in climbed.performed for one in each.ended if one.state != "done"]
    assert failed == []
    assert [(one.plan.rung, one.whole) for one in climbed.performed] == [(Rung.REPAIR, True)]
    assert isinstance(climbed.decision, NotNeeded), climbed.decision
    etcds.ask(etcds.members[0], "/v3/kv/put", KEY | {"value": "eWVz"})


def test_a_dead_member_is_started_while_the_others_carry_on(ward: Ward) -> None:
    ward.etcds.members[1].signal(signal.SIGKILL)
    (ward.sites["n2"].folder / "unit").write_text("failed\n")
    climbed = ward.recover()
    assert isinstance(climbed.decision, NotNeeded), climbed.decision
    assert [(one.plan.rung, one.plan.hosts) for one in climbed.performed] == [(Rung.RESTART_ONE, ("n2",))]


def test_three_dead_members_are_started_at_the_same_time(ward: Ward) -> None:
    """A rolling start would block: etcd is ready only with a second member."""
    was = kept(ward.etcds)
    for member in ward.etcds.members:
        member.signal(signal.SIGKILL)
        (ward.sites[member.name].folder / "unit").write_text("failed\n")
    climbed = ward.recover()
    assert isinstance(climbed.decision, NotNeeded), climbed.decision
    assert [(one.plan.rung, one.whole) for one in climbed.performed] == [(Rung.RESTART_ALL, True)]
    assert kept(ward.etcds) == was
    pids = [int((site.folder / "etcd.pid").read_text()) for site in ward.sites.values()]
    began = [identity(pid).start_ticks for pid in pids]
    assert max(began) - min(began) < 2 * USER_HZ


def test_a_full_log_pipe_is_drained_and_its_bytes_are_kept(ward: Ward) -> None:
    etcds, member = ward.etcds, ward.etcds.members[1]
    member.signal(signal.SIGKILL)
    with etcds.started_again(member, pipe=True) as full:
        etcds.wait_for_leader()
        full()
        etcds.provoke_a_line(member)
        climbed = ward.recover()
        assert isinstance(climbed.decision, NotNeeded), climbed.decision
        assert [(one.plan.rung, one.plan.hosts) for one in climbed.performed] == [(Rung.REVIVE, ("n2",))]
        (log,) = (ward.sites["n2"].folder / "run/stressor/recover").glob("etcd-*.log")
        assert log.stat().st_size >= 65536
        ward.sites["n2"].end()
