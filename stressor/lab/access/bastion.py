"""The `bastion` profile: the nodes drop every connection from this machine.

The bastion is an sshd without a shell, in its own network namespace. Only it can resolve the nodes' names. It also
forwards one port to the first API server, as a load balancer would. The operator's key has a passphrase and is in an
agent.
"""

import os
import secrets
from pathlib import Path

from stressor.lab import host as lab_host
from stressor.lab import network, rootfs
from stressor.lab.access import home, services
from stressor.lab.faults import RunningLab
from stressor.lab.paths import API_PORT, BASTION, CONTROL_ADDRESS, OPERATOR_USER
from stressor.lab.process import run_checked, run_unchecked
from stressor.lab.state import write_atomic

AGENT_SERVICE = "ssh-agent"
_DOMAIN = "lab.internal"
_IN_BASTION = ("ip", "netns", "exec", BASTION.namespace)
_DROP_RULE = ("INPUT", "--source", CONTROL_ADDRESS, "--protocol", "tcp", "--syn", "--jump", "DROP")
# `ip netns exec` unshares the mount namespace, so this machine's /etc/hosts stays as it is.
_WITH_HOSTS_FILE = 'mount --bind "$1" /etc/hosts && shift && exec "$@"'
_SSHD_CONFIG = """\
ListenAddress {address}
HostKey {host_key}
AuthorizedKeysFile {authorized_keys}
PidFile none
StrictModes no
UseDNS no
PasswordAuthentication no
KbdInteractiveAuthentication no
AllowUsers root
MaxSessions 0
AllowTcpForwarding local
AllowStreamLocalForwarding no
PermitOpen {targets}
"""
_SSH_CONFIG = f"""\
Host bastion
  HostName {BASTION.address}
  HostKeyAlias bastion
  User root
Host {{names}}
  HostName %h.{_DOMAIN}
  ProxyJump bastion
Host *
  User {OPERATOR_USER}
  IdentityFile ~/.ssh/{home.KEY_NAME}
  ControlMaster auto
  ControlPath ~/.ssh/control-%C
  ForwardAgent yes
"""


def set_up(lab: RunningLab) -> None:
    hosts = lab.state.record.hosts
    network.add_host(lab.state, BASTION)
    host_key = _start_sshd(lab)
    _start_load_balancer(lab)
    node_keys = {f"{name}.{_DOMAIN}": key for name, key in home.read_host_keys(lab).items()}
    config = _SSH_CONFIG.format(names=" ".join(host.name for host in hosts))
    home.write_ssh_files(lab, config, {"bastion": host_key, **node_keys})
    run_checked(["ssh-keygen", "-H", "-f", str(lab.paths.operator_home / ".ssh" / "known_hosts")])
    _start_agent(lab)
    home.write_kubeconfig(lab, {"server": BASTION.api_url, "tls-server-name": "kubernetes"})
    for host in hosts:
        run_checked(["ip", "netns", "exec", host.namespace, "iptables", "--wait", "--insert", *_DROP_RULE])


def tear_down(lab: RunningLab) -> None:
    for host in lab.state.record.hosts:
        run_unchecked(["ip", "netns", "exec", host.namespace, "iptables", "--wait", "--delete", *_DROP_RULE])
    network.remove_host(BASTION)


def _start_sshd(lab: RunningLab) -> str:
    """Start the bastion's sshd and return its public host key."""
    folder, hosts = lab.paths.access, lab.state.record.hosts
    key = lab_host.get_host_key_path(lab.paths, BASTION)
    lab_host.ensure_key_pair(key, BASTION.name)
    config = _SSHD_CONFIG.format(
        address=BASTION.address,
        host_key=key,
        authorized_keys=f"{lab.paths.client_key}.pub",
        targets=" ".join(f"{host.name}.{_DOMAIN}:22 {host.address}:22" for host in hosts),
    )
    write_atomic(folder / "sshd_config", config)
    write_atomic(folder / "hosts", "".join(f"{host.address} {host.name}.{_DOMAIN}\n" for host in hosts))
    Path("/run/sshd").mkdir(exist_ok=True, mode=0o755)
    sshd = ("/usr/sbin/sshd", "-D", "-e", "-f", str(folder / "sshd_config"))
    argv = (*_IN_BASTION, "/bin/sh", "-c", _WITH_HOSTS_FILE, "lab-bastion", str(folder / "hosts"), *sshd)
    services.start_service(lab, "bastion", argv, lambda: lab_host.has_ssh_banner(BASTION.address, 22, 1.0))
    return lab_host.read_public_key(key)


def _start_load_balancer(lab: RunningLab) -> None:
    listen = f"TCP-LISTEN:{API_PORT},fork,reuseaddr,nodelay,backlog=64"
    target = f"TCP:{lab.state.record.hosts[0].address}:{API_PORT},nodelay"
    argv = (*_IN_BASTION, "chroot", str(rootfs.get_rootfs_path(lab.paths)), "/usr/bin/socat", listen, target)
    services.start_service(lab, "load-balancer", argv, lambda: services.is_port_open(BASTION.address, API_PORT))


def _start_agent(lab: RunningLab) -> None:
    """Add the operator's key to a new agent, then encrypt its file with a passphrase that is discarded."""
    socket, key = lab.paths.agent_socket, str(lab.paths.operator_home / ".ssh" / home.KEY_NAME)
    services.start_service(lab, AGENT_SERVICE, ("ssh-agent", "-D", "-a", str(socket)), socket.is_socket)
    run_checked(["ssh-add", key], env={**os.environ, "SSH_AUTH_SOCK": str(socket)})
    run_checked(["ssh-keygen", "-q", "-p", "-P", "", "-N", secrets.token_hex(16), "-f", key])
