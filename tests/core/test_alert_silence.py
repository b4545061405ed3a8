"""Protected alerts are never silenced, whatever the configuration."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.core.alert_silence import (
    SAFETY,
    Matcher,
    in_vain,
    matcher,
    may_match_all,
    silenced,
)

STAGING = Matcher("cluster", "staging")
TEXT = st.text(max_size=8)


def mutes(matchers: tuple[Matcher, ...], labels: dict[str, str]) -> bool:
    """Apply Alertmanager's matching rule."""
    return all(one.matches(labels.get(one.label, "")) for one in matchers)


NAMES = st.builds("{}{}".format, st.sampled_from(["etcd", "ETCD", "Stressor", "Watchdog"]), TEXT)
JOBS = st.builds("{}etcd{}".format, TEXT, TEXT)
LABELS = ("alertname", "job", "severity", "cluster")


@given(
    wanted=st.lists(st.builds(Matcher, st.sampled_from(LABELS), TEXT)),
    others=st.dictionaries(st.sampled_from(LABELS), TEXT),
    protected=st.fixed_dictionaries({"alertname": NAMES})
    | st.fixed_dictionaries({"job": JOBS})
    | st.just({"severity": "critical"}),
)
def test_no_silence_mutes_a_protected_alert(
    wanted: list[Matcher], others: dict[str, str], protected: dict[str, str]
) -> None:
    assert not mutes(silenced(wanted, SAFETY), {**others, **protected})


def test_all_other_alerts_that_are_meant_are_muted() -> None:
    matchers = silenced([STAGING, matcher('namespace=~"shop-.*"')], SAFETY)
    alert = {"cluster": "staging", "namespace": "shop-1", "alertname": "PodSlow"}
    assert mutes(matchers, alert)
    assert not mutes(matchers, {**alert, "cluster": "production"})
    assert not mutes(matchers, {**alert, "namespace": "bank"})
    assert mutes(matchers, {**alert, "alertname": "NodeBusyBesideEtcd"}), "only name prefixes are protected"


@pytest.mark.parametrize(
    "wanted",
    [
        [],
        ['cluster=~".+"'],
        ['cluster=~".*"', 'namespace!="x"'],
        ['cluster=""'],
        ['alertname!="Watchdog"'],
    ],
)
def test_what_may_match_everything_is_refused(wanted: list[str]) -> None:
    assert may_match_all([matcher(one) for one in wanted])
    assert not may_match_all([*map(matcher, wanted), STAGING])


def test_what_only_protected_alerts_meet_is_found() -> None:
    vain = [Matcher("severity", "critical"), Matcher("alertname", "etcdNoLeader")]
    others = [STAGING, Matcher("severity", "warning"), matcher('severity=~".*"')]
    assert list(in_vain([*others, *vain], SAFETY)) == vain


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("cluster=staging", STAGING),
        (' cluster = "staging" ', STAGING),
        (r'a="\"\\\n"', Matcher("a", '"\\\n')),
        ('a!~"b|c"', Matcher("a", "b|c", is_equal=False, is_regex=True)),
        ('a!="b"', Matcher("a", "b", is_equal=False)),
        (r'a=~"b\d"', Matcher("a", r"b\d", is_regex=True)),
        ('a=~"x{1,2}"', Matcher("a", "x{1,2}", is_regex=True)),
    ],
)
def test_matchers_are_read_as_alertmanager_writes_them(text: str, found: Matcher) -> None:
    assert matcher(text) == found
    assert matcher(str(found)) == found


@pytest.mark.parametrize("text", ["", "a", "a==b", "a=b,c=d", 'a="b', 'a="b" c', "1a=b", 'a=~"("', 'a=b,c="d"'])
def test_what_is_no_matcher_is_told(text: str) -> None:
    with pytest.raises(ValueError, match=r"not a valid matcher|invalid regular expression"):
        matcher(text)


@pytest.mark.parametrize(
    "labels",
    [
        {"alertname": "CephSlowOps"},
        {"alertname": "slow ops", "type": "ceph_default"},
        {"alertname": "TargetDown", "job": "rook-ceph-mgr"},
        {"alertname": "LonghornVolumeStatusWarning"},
        {"alertname": "OpenEBSVolumeOffline"},
        {"alertname": "PortworxStoragePoolFailure"},
        {"alertname": "linstorErrorReportRate"},
        {"alertname": "drbdResourceSuspended"},
        {"alertname": "CinderAgentDown"},
        {"alertname": "KubePersistentVolumeFillingUp"},
        {"alertname": "DeadMansSwitch"},
        {"alertname": "dead_man_switch"},
    ],
)
def test_storage_alerts_and_heartbeats_are_never_silenced(labels):
    alert = {"cluster": "staging", "severity": "warning", **labels}
    assert not mutes(silenced([STAGING], SAFETY), alert)
