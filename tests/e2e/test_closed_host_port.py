"""The API and network answers behind Rancher, with a firewall that drops iperf3's port on the hosts."""

from contextlib import ExitStack, contextmanager
from subprocess import check_call

import pytest

from tests.e2e.access import Operator, start_profile


@contextmanager
def drop_host_port(lab, port):
    """Only packets for a host's own address match, so pods still reach each other."""
    with ExitStack() as undo:
        for host in lab.state.record.hosts:
            iptables = ("ip", "netns", "exec", host.namespace, "iptables", "--wait")
            rule = ("INPUT", "--destination", host.address, "--protocol", "tcp", "--dport", str(port), "--jump", "DROP")
            check_call((*iptables, "--insert", *rule), timeout=30)
            undo.callback(check_call, (*iptables, "--delete", *rule), timeout=30)
        yield


@pytest.mark.lab(profile="rancher")
@pytest.mark.timeout(2700)
def test_closed_host_port_leaves_the_api_and_network_answers(tmp_path):
    operator = Operator(start_profile("rancher"), tmp_path)
    operator.succeed("init", "--no-bystanders", "the lab is alone on this machine")
    operator.succeed("preflight", "--prepare")
    with drop_host_port(operator.lab, 5201):
        run = operator.run("run", "capacity", "--phases", "api,network", timeout_s=1800)
    assert run.returncode == 0
    assert "share of host throughput unknown (port 5201 closed)" in " ".join(operator.succeed("report").split())
    api, network = operator.read_report()["phases"]
    assert (api["kind"], api["verdict"], network["verdict"]) == ("api_distributed", "pass", "pass")
    assert api["capacity"]["carried"] > 0
    assert network["capacity"]["carried"] > 0
