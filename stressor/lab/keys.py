"""SSH keys: one client key and one key per host, generated once."""

from __future__ import annotations

from pathlib import Path

from stressor.lab import places as p
from stressor.lab.shell import run


def pair(path: Path, comment: str) -> None:
    if path.exists():
        return
    draft = path.with_name(f".{path.name}.part")
    for stale in (draft, draft.with_name(f"{draft.name}.pub")):
        stale.unlink(missing_ok=True)
    run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", comment, "-f", str(draft)])
    draft.with_name(f"{draft.name}.pub").rename(path.with_name(f"{path.name}.pub"))
    draft.rename(path)


def host_key(places: p.Places, host: p.Host) -> Path:
    return places.keys / f"{host.name}_ed25519"


def public(path: Path) -> str:
    """Return the public key for the private key at `path`, without its comment."""
    words = path.with_name(f"{path.name}.pub").read_text().split()
    return " ".join(words[:2])


def make(places: p.Places, hosts: tuple[p.Host, ...]) -> None:
    """Generate missing keys and pin all host keys in `known_hosts`."""
    places.keys.mkdir(parents=True, exist_ok=True, mode=0o700)
    places.keys.chmod(0o700)
    pair(places.client_key, "stressor-lab")
    for host in hosts:
        pair(host_key(places, host), host.name)
    lines = [f"{host.address} {public(host_key(places, host))}\n" for host in hosts]
    places.known_hosts.write_text("".join(lines))
