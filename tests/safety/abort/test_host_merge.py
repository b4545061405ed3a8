"""Merging an inventory into the lifeline file's hosts never loses a working route."""

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from stressor.base.model.hosts import Host, Route
from stressor.safety.cluster.host_merge import KeepReason, RunHosts, list_logins, list_logins_to_verify, merge_hosts

OLD = Host("cp1", (Route("10.0.0.1", key_path="/old"),), fence=("power", "off", "old"))
NEW = Host("cp1", (Route("10.0.0.1", key_path="/new"),), fence=("power", "off", "new"))
OTHER = Host("cp2", (Route("10.0.0.2"),))
NO_RUNS = RunHosts()
ACTIVE, EXPIRED = RunHosts(active=frozenset({"cp1"})), RunHosts(expired=frozenset({"cp1"}))


def merge(stored, wanted, working=(), runs=NO_RUNS):
    """Merge as the product does: only the logins that it asks for are tried."""
    works = {login for host in working for login in list_logins(host)}
    tried = works & set(list_logins_to_verify(stored, wanted, runs))
    merged = merge_hosts(stored, wanted, runs, tried)
    return merged.hosts, merged.keep_reasons


def test_i11_a_changed_route_is_stored_only_if_it_works():
    assert merge([OLD], [NEW], [OLD]) == ((OLD,), {"cp1": KeepReason.LOGIN_FAILED})
    assert merge([OLD], [NEW], [NEW]) == ((NEW,), {})


def test_i11_a_change_of_sudo_is_a_changed_route():
    assert merge([OLD], [replace(OLD, become=True)], [OLD])[0] == (OLD,)


def test_an_unchanged_inventory_needs_no_login_and_updates_the_other_fields():
    moved = replace(OLD, etcd_data_dir="/data")
    assert list_logins_to_verify([OLD], [moved, OTHER], NO_RUNS) == ()
    assert merge([OLD], [moved, OTHER]) == ((moved, OTHER), {})


def test_i11_the_old_route_stays_as_a_fallback_until_every_new_one_works():
    wanted = replace(NEW, routes=(Route("10.9.9.9"), *NEW.routes))
    hosts, keep_reasons = merge([OLD], [wanted], [NEW])
    assert hosts[0].routes == (*NEW.routes, *OLD.routes)
    assert keep_reasons == {"cp1": KeepReason.LOGIN_FAILED}
    assert merge(hosts, [wanted], [wanted]) == ((wanted,), {})


def test_i11_the_routes_of_an_open_run_stay_even_if_the_new_ones_work():
    assert merge([OLD], [NEW], [NEW], ACTIVE) == ((OLD,), {"cp1": KeepReason.OPEN_RUN})
    assert merge([OLD], [OTHER], [OTHER], ACTIVE) == ((OTHER, OLD), {})


def test_the_routes_of_an_expired_run_are_replaced_only_when_they_no_longer_work():
    assert merge([OLD], [NEW], [OLD, NEW], EXPIRED) == ((OLD,), {"cp1": KeepReason.OPEN_RUN})
    assert merge([OLD], [NEW], [NEW], EXPIRED) == ((NEW,), {})


def test_i11_a_renamed_host_replaces_the_old_one_only_if_it_is_reachable():
    renamed = replace(NEW, name="master1")
    assert merge([OLD], [renamed], [OLD]) == (
        (OLD,),
        {"cp1": KeepReason.REMOVAL_POSTPONED, "master1": KeepReason.LOGIN_FAILED},
    )
    assert merge([OLD], [renamed, OTHER], [renamed]) == ((renamed, OTHER), {})


def test_a_removed_host_is_dropped_once_every_inventory_host_is_reachable():
    assert merge([OLD, OTHER], [OTHER])[0] == (OTHER, OLD)
    assert merge([OLD, OTHER], [OTHER], [OTHER]) == ((OTHER,), {})


def test_i11_protection_is_added_but_not_removed_by_an_unverified_inventory():
    protected = replace(OLD, protected=True)
    assert merge([OLD], [replace(NEW, protected=True)])[0] == (protected,)
    assert merge([OLD], [replace(NEW, name="master1", protected=True)])[0] == (protected,)
    assert merge([protected], [NEW])[0] == (protected,)


ROUTES = st.builds(Route, st.sampled_from(["10.0.0.1", "10.0.0.2"]), key_path=st.sampled_from("ab"))
HOSTS = st.lists(
    st.builds(
        Host,
        st.sampled_from(["cp1", "cp2", "cp3"]),
        st.lists(ROUTES, min_size=1, max_size=2, unique=True).map(tuple),
        become=st.booleans(),
    ),
    max_size=3,
    unique_by=lambda host: host.name,
)


@given(HOSTS, HOSTS, HOSTS, st.sampled_from([NO_RUNS, ACTIVE, EXPIRED]))
def test_i11_a_host_with_a_working_route_still_has_one_after_any_merge(stored, wanted, up, runs):
    works = {login for host in up for login in list_logins(host)}
    merged = {host.name: host for host in merge(stored, wanted, up, runs)[0]}
    for host in stored:
        if works & set(list_logins(host)) and host.name in {new.name for new in wanted}:
            assert works & set(list_logins(merged[host.name]))
        if host.name in runs.active:
            assert list_logins(merged[host.name]) == list_logins(host)
