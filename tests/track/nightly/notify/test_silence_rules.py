"""Protected alerts are never silenced, whatever the configuration."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.measure.notify.silence_rules import (
    PROTECTED_ALERTS,
    AlertMatcher,
    build_silence_matchers,
    can_match_all_alerts,
    find_ineffective_matchers,
    parse_matcher,
)

STAGING = AlertMatcher("cluster", "staging")
TEXT = st.text(max_size=8)


def is_muted(matchers: tuple[AlertMatcher, ...], labels: dict[str, str]) -> bool:
    """Apply Alertmanager's matching rule."""
    return all(item.matches(labels.get(item.label, "")) for item in matchers)


NAMES = st.builds("{}{}".format, st.sampled_from(["etcd", "ETCD", "Stressor", "Watchdog"]), TEXT)
JOBS = st.builds("{}etcd{}".format, TEXT, TEXT)
LABELS = ("alertname", "job", "severity", "cluster")


@given(
    requested=st.lists(st.builds(AlertMatcher, st.sampled_from(LABELS), TEXT)),
    others=st.dictionaries(st.sampled_from(LABELS), TEXT),
    protected=st.fixed_dictionaries({"alertname": NAMES})
    | st.fixed_dictionaries({"job": JOBS})
    | st.just({"severity": "critical"}),
)
def test_no_silence_mutes_a_protected_alert(
    requested: list[AlertMatcher], others: dict[str, str], protected: dict[str, str]
) -> None:
    assert not is_muted(build_silence_matchers(requested, PROTECTED_ALERTS), {**others, **protected})


def test_matching_unprotected_alerts_are_muted() -> None:
    matchers = build_silence_matchers([STAGING, parse_matcher('namespace=~"shop-.*"')], PROTECTED_ALERTS)
    alert = {"cluster": "staging", "namespace": "shop-1", "alertname": "PodSlow"}
    assert is_muted(matchers, alert)
    assert not is_muted(matchers, {**alert, "cluster": "production"})
    assert not is_muted(matchers, {**alert, "namespace": "bank"})
    assert is_muted(matchers, {**alert, "alertname": "NodeBusyBesideEtcd"}), "only name prefixes are protected"


@pytest.mark.parametrize(
    "requested", [[], ['cluster=~".+"'], ['cluster=~".*"', 'namespace!="x"'], ['cluster=""'], ['alertname!="Watchdog"']]
)
def test_matchers_without_exact_value_can_match_all(requested: list[str]) -> None:
    assert can_match_all_alerts([parse_matcher(item) for item in requested])
    assert not can_match_all_alerts([*map(parse_matcher, requested), STAGING])


def test_matchers_of_only_protected_alerts_are_ineffective() -> None:
    ineffective = [AlertMatcher("severity", "critical"), AlertMatcher("alertname", "etcdNoLeader")]
    others = [STAGING, AlertMatcher("severity", "warning"), parse_matcher('severity=~".*"')]
    assert list(find_ineffective_matchers([*others, *ineffective], PROTECTED_ALERTS)) == ineffective


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("cluster=staging", STAGING),
        (' cluster = "staging" ', STAGING),
        (r'a="\"\\\n"', AlertMatcher("a", '"\\\n')),
        ('a!~"b|c"', AlertMatcher("a", "b|c", is_equal=False, is_regex=True)),
        ('a!="b"', AlertMatcher("a", "b", is_equal=False)),
        (r'a=~"b\d"', AlertMatcher("a", r"b\d", is_regex=True)),
        ('a=~"x{1,2}"', AlertMatcher("a", "x{1,2}", is_regex=True)),
    ],
)
def test_matcher_syntax_round_trips(text: str, expected: AlertMatcher) -> None:
    assert parse_matcher(text) == expected
    assert parse_matcher(str(expected)) == expected


@pytest.mark.parametrize("text", ["", "a", "a==b", "a=b,c=d", 'a="b', 'a="b" c', "1a=b", 'a=~"("', 'a=b,c="d"'])
def test_invalid_matcher_raises_value_error(text: str) -> None:
    with pytest.raises(ValueError, match=r"not a valid matcher|invalid regular expression"):
        parse_matcher(text)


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
    assert not is_muted(build_silence_matchers([STAGING], PROTECTED_ALERTS), alert)
