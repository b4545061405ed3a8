"""Find each host's own SSH key by its name, so that no key is offered to a host that would refuse it."""

from collections.abc import Iterator, Sequence
from pathlib import Path

from stressor.base.common import userfile
from stressor.base.common.text import format_name_list
from stressor.base.errors import ConfigError
from stressor.load.init.matching import DraftHost, add_default_variables

KEY_VARIABLE = "ansible_ssh_private_key_file"
_KEY_NAMES = ("id_ed25519", "id_ecdsa", "id_rsa")
_MAX_KEY_BYTES = 2**16


def add_keys(hosts: Sequence[DraftHost], folder: Path | None) -> tuple[tuple[DraftHost, ...], tuple[str, ...]]:
    """Return the hosts with their keys, and a note on those that have none. Raises ConfigError if none has."""
    if folder is None:
        return tuple(hosts), ()
    completed, keyless = [], []
    for host in hosts:
        key = _find_key(host, folder)
        completed.append(host if key is None else add_default_variables(host, {KEY_VARIABLE: str(key.absolute())}))
        if key is None and KEY_VARIABLE not in host.variables:
            keyless.append(host.name)
    if not keyless:
        return tuple(completed), ()
    example = folder / keyless[0]
    problem = (
        f"--key-dir has no private key for {format_name_list(keyless)}: name it like {example}/id_rsa or "
        f"{example}.pem, and unpack any zip files"
    )
    if len(keyless) == len(hosts):
        raise ConfigError((problem,))
    return tuple(completed), (problem,)


def _find_key(host: DraftHost, folder: Path) -> Path | None:
    for name in dict.fromkeys((host.name, *host.candidates)):
        # The names come from the API, and must not lead out of the directory.
        if "/" in name or name.startswith("."):
            continue
        for path in _list_key_paths(folder, name):
            if _is_private_key(path):
                return path
    return None


def _list_key_paths(folder: Path, name: str) -> Iterator[Path]:
    """Some programs unpack NAME.zip into a directory of that name, beside the one that it holds."""
    for key_name in _KEY_NAMES:
        yield folder / name / key_name
        yield folder / name / name / key_name
        yield folder / f"{name}_{key_name}"
    for suffix in ("", ".pem", ".key"):
        yield folder / f"{name}{suffix}"


def _is_private_key(path: Path) -> bool:
    try:
        return path.is_file() and b"PRIVATE KEY-----" in userfile.read_bytes(path, _MAX_KEY_BYTES)
    except OSError:
        return False
