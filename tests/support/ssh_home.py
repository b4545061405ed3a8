"""A home directory with an ssh_config, and a name service that knows only the given names."""

import socket
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml

from stressor.access.inventory import ssh_client


@dataclass(frozen=True, slots=True)
class SshHome:
    """`dns` maps names to addresses, and can be changed during a test."""

    path: Path
    dns: dict[str, tuple[str, ...]]

    def write_config(self, text: str, name: str = "config") -> Path:
        path = self.path / ".ssh" / name
        path.write_text(text)
        path.chmod(0o600)
        return path

    def write_inventory(self, hosts: Mapping[str, object], others: object = None, **variables: object) -> Path:
        """Write an inventory with these control-plane hosts, and `others` in no group."""
        children = {"control_plane": {"hosts": dict(hosts)}}
        document = {"vars": {"stressor_cluster": "c", **variables}, "hosts": others, "children": children}
        path = self.path / "inventory.yaml"
        path.write_text(yaml.safe_dump({"all": document}, sort_keys=False))
        return path


def create_ssh_home(path: Path, monkeypatch: pytest.MonkeyPatch) -> SshHome:
    """Point $HOME, the state directory and DNS at `path`, and hide the real agent and system ssh_config."""
    home, real_lookup = SshHome(path, {}), socket.getaddrinfo
    (path / ".ssh").mkdir()

    def look_up(name: str, *args: int, **kwargs: int) -> object:
        if name == "127.0.0.1":
            return real_lookup(name, *args, **kwargs)
        if name not in home.dns:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(0, 0, 0, "", (address, 0)) for address in home.dns[name]]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(ssh_client, "SYSTEM_CONFIG", str(path / "no-system-config"))
    monkeypatch.setenv("HOME", str(path))
    monkeypatch.setenv("STRESSOR_STATE", str(path / "state"))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    return home
