"""`stressor init` finds each node in ssh_config, logs in, and writes what it discovers. Hosts are imitated."""

import json
import os
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import CliRunner

from stressor.access.inventory.loader import open_inventory
from stressor.access.ssh.base import CommandOutcome, Completed, Unreachable, UnreachableReason
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host
from stressor.load.init import cli, login, survey
from stressor.load.init.discovery import InitOptions
from stressor.load.init.service import GeneratedFiles, generate_files
from stressor.safety.discovery.model import EtcdStatus, HostDiscovery
from stressor.safety.etcd.model.readings import Distro
from tests.load.init.test_cli import KEY, InitWorkspace, write_kubeconfig
from tests.support.sshd import running_sshd

SSH_CONFIG = """\
Host gate
  HostName 198.51.100.9
Host cp1
  HostName 192.0.2.1
Host w1
  HostName 192.0.2.2
Host cp1 w1
  User oncall
  ProxyJump gate
"""
MEMBER = HostDiscovery(
    EtcdStatus.RUNNING, Distro.RKE2, "https://127.0.0.1:2379/metrics", data_dir="/srv/etcd", election_timeout_s=5.0
)


@dataclass
class FakeRemote:
    host: Host
    site: Site

    def run(self, argv: Sequence[str], *, deadline_s: float) -> CommandOutcome:
        route = self.host.routes[0]
        self.site.logins.append(route.address)
        reason = self.site.failures.get(route.address) or self.site.failures.get(route.user)
        if reason and (self.host.become or reason is not UnreachableReason.SUDO):
            return Unreachable(self.host.name, reason, "refused")
        uid = 0 if self.host.become or route.user == "root" else 1000
        text = f"stressor-facts init\nuid={uid}\nboot=b1\n{self.site.facts}\nend init\n"
        return Completed(0, text.encode(), b"", 0.0)

    def close(self) -> None:
        pass


@dataclass
class Site:
    """An operator's files and the hosts behind them. `failures` is keyed by address or user."""

    workspace: InitWorkspace
    facts: str = ""
    failures: dict[str, UnreachableReason] = field(default_factory=dict)
    discoveries: dict[str, HostDiscovery] = field(default_factory=lambda: {"cp1": MEMBER})
    logins: list[str] = field(default_factory=list)

    def write_ssh_files(self, config: str, *known: str) -> None:
        (folder := self.workspace.path / ".ssh").mkdir(exist_ok=True)
        (folder / "config").write_text(config)
        (folder / "known_hosts").write_text("".join(f"{name} {KEY}\n" for name in known))

    def get_node(self, name: str) -> Any:
        return self.workspace.kube.api.objects[f"/api/v1/nodes/{name}"]

    def write_hosts(self, text: str) -> Path:
        self.workspace.hosts.write_text(text)
        return self.workspace.hosts

    def generate(self, **options: Any) -> GeneratedFiles:
        workspace = self.workspace
        init_options = InitOptions(out=workspace.path, **options)
        return generate_files(init_options, workspace.env, workspace.open_api, None, lambda h: FakeRemote(h, self))


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    site = Site(InitWorkspace(tmp_path))
    site.write_ssh_files(SSH_CONFIG, "192.0.2.1", "192.0.2.2")
    absent = HostDiscovery(EtcdStatus.ABSENT)
    monkeypatch.setattr(login, "discover_host", lambda remote, **_: site.discoveries.get(remote.host.name, absent))
    return site


def read_variables(files: GeneratedFiles, host: str) -> dict[str, Any]:
    groups = yaml.safe_load(files.inventory)
    group = next(group for group in groups.values() if host in (group.get("hosts") or ()))
    return {**groups["all"]["vars"], **group.get("vars", {}), **group["hosts"][host]}


def test_names_are_written_instead_of_the_values_of_ssh_config(site: Site) -> None:
    site.facts = "port=7443"
    files = site.generate()
    variables = read_variables(files, "cp1")
    assert {name: variables[name] for name in variables if not name.startswith("stressor_")} == {
        "ansible_host": "cp1",
        "ansible_become": True,
        "etcd_metrics_url": MEMBER.metrics_url,
        "etcd_data_dir": "/srv/etcd",
        "apiserver_url": "https://192.0.2.1:7443",
    }
    assert variables["stressor_ssh_config"] == "default"
    assert yaml.safe_load(files.settings) == {"inventory": "inventory.yaml"}
    assert "election_timeout" not in files.inventory
    assert dict(files.summary) == {
        "CLUSTER": "staging (rke2, v1.34.4): 1 control-plane node, 1 worker",
        "SSH": "oncall via 198.51.100.9 with sudo; logged in to 2 of 2 hosts; ~/.ssh/config applies",
        "ETCD": "metrics found on cp1",
    }


def test_the_next_known_address_is_tried_after_a_failure(site: Site) -> None:
    site.write_ssh_files("", "192.0.2.1", "203.0.113.1", "203.0.113.2")
    site.failures["192.0.2.1"] = UnreachableReason.NO_ROUTE
    files = site.generate(user="root")
    assert [read_variables(files, host)["ansible_host"] for host in ("cp1", "w1")] == ["203.0.113.1", "203.0.113.2"]
    assert read_variables(files, "cp1")["apiserver_url"] == "https://192.0.2.1:6443"
    assert "ansible_become" not in read_variables(files, "cp1")


@pytest.mark.parametrize(
    ("reason", "remedy"),
    [(UnreachableReason.AUTH, "ssh-add"), (UnreachableReason.SILENT, "--jump"), (UnreachableReason.SUDO, "NOPASSWD")],
)
def test_a_failed_login_is_a_note_and_leaves_the_guesses(site: Site, reason: UnreachableReason, remedy: str) -> None:
    site.failures["192.0.2.1"] = reason
    files = site.generate()
    assert [remedy in note for note in files.notes if note.startswith("cp1: login failed")] == [True]
    variables = read_variables(files, "cp1")
    assert (variables["ansible_host"], variables["etcd_data_dir"]) == ("cp1", "/var/lib/etcd")


@pytest.mark.parametrize(
    ("known", "access"), [(("192.0.2.1", "192.0.2.2"), "the login failed"), (("192.0.2.1",), "no host key is trusted")]
)
def test_a_not_ready_worker_gets_no_advice_on_its_login(site: Site, known: tuple[str, ...], access: str) -> None:
    site.write_ssh_files(SSH_CONFIG, *known)
    site.failures["192.0.2.2"] = UnreachableReason.NO_ROUTE
    site.get_node("w1")["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    files = site.generate()
    (note,) = (note for note in files.notes if "w1" in note)
    assert note.startswith(f"w1: NotReady, and {access}")
    assert read_variables(files, "w1")["ansible_host"] == "w1"


def test_a_not_ready_control_plane_node_still_needs_its_login(site: Site) -> None:
    site.failures["192.0.2.1"] = UnreachableReason.NO_ROUTE
    site.get_node("cp1")["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    assert any(note.startswith("cp1: login failed") for note in site.generate().notes)


def test_a_name_that_leads_to_another_machine_is_not_believed(site: Site) -> None:
    site.get_node("cp1")["status"]["nodeInfo"]["bootID"] = "b2"
    files = site.generate()
    assert any("leads to another machine" in note for note in files.notes)
    assert "/srv/etcd" not in files.inventory


def test_root_is_tried_if_the_local_account_is_refused(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(survey, "get_local_account", lambda: ("oncall", "/"))
    site.failures["oncall"] = UnreachableReason.AUTH
    assert read_variables(site.generate(), "cp1")["ansible_user"] == "root"


@pytest.mark.parametrize(("refused", "user"), [("nobody", "root"), ("root", None)])
def test_a_key_without_a_user_means_root_if_root_accepts_it(site: Site, refused: str, user: str | None) -> None:
    (key := site.workspace.path / "key").touch()
    site.failures[refused] = UnreachableReason.AUTH
    assert read_variables(site.generate(key=str(key)), "cp1").get("ansible_user") == user


@pytest.mark.parametrize("offline", [True, False])
def test_an_address_means_root_if_no_login_decides(site: Site, monkeypatch: pytest.MonkeyPatch, offline: bool) -> None:
    monkeypatch.setattr(survey, "get_local_account", lambda: ("me", "/"))
    site.write_ssh_files("User me\n", "192.0.2.1")
    site.failures["192.0.2.1"] = UnreachableReason.NO_ROUTE
    files = site.generate(hosts=site.write_hosts("cp1 192.0.2.1 group=control_plane"), offline=offline)
    variables = read_variables(files, "cp1")
    assert (variables.get("ansible_user"), variables.get("ansible_become")) == ("root", None)


def test_root_is_tried_if_the_local_account_has_no_sudo(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(survey, "get_local_account", lambda: ("oncall", "/"))
    site.failures["oncall"] = UnreachableReason.SUDO
    assert read_variables(site.generate(), "cp1")["ansible_user"] == "root"


def test_explicit_values_win_and_bystanders_are_discovered(site: Site) -> None:
    site.write_ssh_files("", "192.0.2.1", "192.0.2.8", "192.0.2.9")
    site.discoveries["m1"] = MEMBER
    text = "cp1 192.0.2.1 etcd_data_dir=/mine\nm1 192.0.2.8 group=bystanders\nm2 192.0.2.9 group=bystanders\n"
    files = site.generate(hosts=site.write_hosts(text), user="root", distro="k3s")
    assert read_variables(files, "cp1")["etcd_data_dir"] == "/mine"
    assert read_variables(files, "m1")["etcd_metrics_url"] == MEMBER.metrics_url
    assert read_variables(files, "m2")["stressor_etcd_none"] == survey.NO_ETCD_REASON
    assert "(k3s," in dict(files.summary)["CLUSTER"]


def test_no_become_is_kept(site: Site) -> None:
    files = site.generate(become=False)
    assert read_variables(files, "cp1")["ansible_become"] is False
    assert any("commands do not run as root" in note for note in files.notes)


def test_offline_reads_the_given_ssh_config_and_logs_in_nowhere(site: Site) -> None:
    config = (site.workspace.path / ".ssh" / "config").rename(site.workspace.path / "other")
    files = site.generate(hosts=site.write_hosts("cp1 group=control_plane"), offline=True, ssh_config=str(config))
    variables = read_variables(files, "cp1")
    assert (variables["stressor_ssh_config"], variables["ansible_become"], site.logins) == (str(config), True, [])
    with pytest.raises(ConfigError, match="--ssh-config /no/such: no such file"):
        site.generate(ssh_config="/no/such")


def test_an_alias_in_a_host_list_is_matched_with_its_node_by_address(site: Site) -> None:
    site.write_ssh_files("Host first\n  HostName 192.0.2.1\n", "192.0.2.1")
    variables = read_variables(site.generate(hosts=site.write_hosts("first"), user="root"), "first")
    assert (variables["ansible_host"], variables["apiserver_url"]) == ("first", "https://192.0.2.1:6443")


def test_jump_option_applies_to_all_hosts(site: Site) -> None:
    files = site.generate(jump=("a@203.0.113.7,b@203.0.113.8",))
    assert yaml.safe_load(files.inventory)["all"]["vars"]["stressor_jumps"] == ["a@203.0.113.7", "b@203.0.113.8"]
    assert "via 203.0.113.7 and 203.0.113.8" in dict(files.summary)["SSH"]
    with pytest.raises(ConfigError, match="--jump"):
        site.generate(jump=("a b",))


def test_a_broken_ssh_config_is_a_note(site: Site) -> None:
    site.write_ssh_files("NoSuchOption yes\n")
    assert any(note.startswith("cp1, w1: no SSH route: ssh -G failed") for note in site.generate().notes)


def test_the_port_of_a_rancher_proxy_on_a_node_is_not_the_api_servers(site: Site) -> None:
    write_kubeconfig(site.workspace.kubeconfig, "https://192.0.2.1:8443/k8s/clusters/c-1")
    files = site.generate()
    assert read_variables(files, "cp1")["apiserver_url"] == "https://192.0.2.1:6443"
    assert "through Rancher" in dict(files.summary)["CLUSTER"]


@pytest.mark.slow
def test_workers_only_needs_an_answer_from_the_api(site: Site) -> None:
    assert "stressor_workers_only" not in site.generate().inventory
    site.get_node("cp1")["metadata"]["labels"] = {"eks.amazonaws.com/nodegroup": "a"}
    files = site.generate()
    assert read_variables(files, "w1")["stressor_workers_only"] is True
    assert "probably EKS" in dict(files.summary)["CLUSTER"]
    site.workspace.silence_api()
    with pytest.raises(ConfigError, match="only if its API answers"):
        site.generate(hosts=site.write_hosts("w1 192.0.2.2 group=workers"))


@pytest.mark.parametrize(
    ("labels", "os_image", "platform"),
    [
        ({}, "Talos (v1.9.0)", "Talos"),
        ({}, "Bottlerocket OS 1.30.0 (aws-k8s-1.31)", "Bottlerocket"),
        ({"eks.amazonaws.com/compute-type": "fargate"}, "", "EKS Fargate"),
        ({"eks.amazonaws.com/compute-type": "auto"}, "Bottlerocket (EKS Auto)", "EKS Auto Mode"),
    ],
)
def test_nodes_without_ssh_are_named_and_not_contacted(
    site: Site, labels: dict[str, str], os_image: str, platform: str
) -> None:
    def remove_ssh(name: str) -> None:
        site.get_node(name)["metadata"]["labels"] |= labels
        site.get_node(name)["status"]["nodeInfo"]["osImage"] = os_image

    remove_ssh("w1")
    assert f"node w1 (192.0.2.2) is on {platform}, which offers no SSH: it will carry no load" in site.generate().notes
    remove_ssh("cp1")
    site.logins.clear()
    files = site.generate()
    assert f"{platform} offers no SSH" in dict(files.summary)["SSH"]
    assert "stressor psi estimate" in dict(files.summary)["WORKS"]
    assert (files.has_ssh, site.logins) == (False, [])


@pytest.mark.parametrize(
    ("known", "refused", "options", "exit_code", "advice"),
    [
        (("192.0.2.1", "192.0.2.2"), ("oncall", "root"), (), 4, "pass --user and --key"),
        ((), (), (), 4, "no trusted host key"),
        (("192.0.2.1", "192.0.2.2"), ("192.0.2.2",), (), 0, "logged in to 1 of 2"),
        ((), (), ("--offline", "--hosts", "hosts", "--cluster", "c"), 0, "no login was tried"),
    ],
)
def test_init_exits_4_only_if_it_should_log_in_and_reaches_no_host(
    site: Site, monkeypatch: pytest.MonkeyPatch, known, refused, options, exit_code, advice
) -> None:
    workspace = site.workspace
    site.write_ssh_files(SSH_CONFIG, *known)
    site.failures = dict.fromkeys(refused, UnreachableReason.AUTH)
    (workspace.path / "hosts").write_text("cp1 192.0.2.1 group=control_plane\n")
    monkeypatch.setattr(cli, "_connect_to_api", workspace.open_api)
    monkeypatch.setattr("stressor.access.ssh.connect.connect_with_fallback", lambda host: FakeRemote(host, site))
    monkeypatch.setattr(os, "environ", {**workspace.env, "PATH": os.defpath, "STRESSOR_STATE": str(workspace.path)})
    monkeypatch.chdir(workspace.path)
    result = CliRunner().invoke(cli.init, (*options, "-o", "json"), catch_exceptions=False)
    document, messages = json.loads(result.stdout), " ".join(result.stderr.split())
    assert (result.exit_code, document["exit_code"]) == (exit_code, exit_code)
    assert document["written"] == ["inventory.yaml", "stressor.yaml"]
    assert document["next_command"] == (None if exit_code else "stressor preflight --prepare")
    assert advice in messages
    assert ("remove inventory.yaml and stressor.yaml and run init again" in messages) == bool(exit_code)


@pytest.mark.ssh
def test_init_without_options_logs_in_to_a_real_sshd(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    workspace = site.workspace
    del workspace.kube.api.objects["/api/v1/nodes/w1"]
    monkeypatch.setattr(cli, "_connect_to_api", workspace.open_api)
    monkeypatch.setattr(os, "environ", {**workspace.env, "PATH": os.defpath, "STRESSOR_STATE": str(workspace.path)})
    monkeypatch.chdir(workspace.path)
    with running_sshd(workspace.path / "sshd") as sshd:
        options = f"HostName 127.0.0.1\nPort {sshd.port}\nUser root\nIdentityFile {sshd.key_path}\nHostKeyAlias one"
        site.write_ssh_files(f"Host cp1\n{options}\n")
        (workspace.path / ".ssh" / "known_hosts").write_text(f"one {sshd.host_key}\n")
        result = CliRunner().invoke(cli.init, catch_exceptions=False)
    assert "logged in to 1 of 1 hosts" in result.output
    assert result.stdout.splitlines()[-1] == "NEXT      stressor preflight --prepare"
    assert open_inventory(workspace.path / "inventory.yaml").get_host("cp1").routes[0].port == sshd.port


def test_each_host_logs_in_once_with_the_key_that_has_its_name(site: Site) -> None:
    keys = site.workspace.path / "keys"
    for name in ("cp1/id_rsa", "w1.pem", "w1-old/id_rsa", "w1/id_rsa.pub"):
        (keys / name).parent.mkdir(parents=True, exist_ok=True)
        (keys / name).write_text("ssh-rsa AAAA" if name.endswith(".pub") else "-----BEGIN RSA PRIVATE KEY-----")
    files = site.generate(key_dir=keys, user="root")
    found = [read_variables(files, host)["ansible_ssh_private_key_file"] for host in ("cp1", "w1")]
    assert found == [str(keys / "cp1/id_rsa"), str(keys / "w1.pem")]
    assert sorted(site.logins) == ["192.0.2.1", "192.0.2.2"]
    (keys / "w1.pem").unlink()
    assert any("no private key for w1" in note for note in site.generate(key_dir=keys).notes)
    with pytest.raises(ConfigError, match="no private key for cp1"):
        site.generate(key_dir=keys / "w1-old")
