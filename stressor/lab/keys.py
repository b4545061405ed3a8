"""SSH keys: one client key and one key per host, generated once."""

from __future__ import annotations

from pathlib import Path

from stressor.lab import places as p
from stressor.lab.shell import run_checked


def ensure_key_pair(path: Path, comment: str) -> None:
    if path.exists():
        return
    partial = path.with_name(f".{path.name}.part")
    for stale in (partial, partial.with_name(f"{partial.name}.pub")):
        stale.unlink(missing_ok=True)
    run_checked(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", comment, "-f", str(partial)])
    partial.with_name(f"{partial.name}.pub").rename(path.with_name(f"{path.name}.pub"))
    partial.rename(path)


def get_host_key_path(paths: p.LabPaths, host: p.LabHost) -> Path:
    return paths.keys / f"{host.name}_ed25519"


def read_public_key(path: Path) -> str:
    """Return the public key for the private key at `path`, without its comment."""
    fields = path.with_name(f"{path.name}.pub").read_text().split()
    return " ".join(fields[:2])


def ensure_ssh_keys(paths: p.LabPaths, hosts: tuple[p.LabHost, ...]) -> None:
    """Generate missing keys and pin all host keys in `known_hosts`."""
    paths.keys.mkdir(parents=True, exist_ok=True, mode=0o700)
    paths.keys.chmod(0o700)
    ensure_key_pair(paths.client_key, "stressor-lab")
    for host in hosts:
        ensure_key_pair(get_host_key_path(paths, host), host.name)
    lines = [f"{host.address} {read_public_key(get_host_key_path(paths, host))}\n" for host in hosts]
    paths.known_hosts.write_text("".join(lines))
