"""Run the programs of the load image, which are those that users get, without a cluster.

A test that uses this needs root and the lab's build, so mark it `lab` and `no_cluster`.
"""

import json
import tarfile
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from stressor.lab.load_image import build_load_image
from stressor.lab.paths import resolve_lab_paths

_MOUNT_POINTS = ("proc", "sys", "dev", "stressor")
_ENTER_SCRIPT = """\
root=$1
shift
for name in proc sys dev; do mount --rbind "/$name" "$root/$name"; done
for name in tmp stressor; do mount -t tmpfs tmpfs "$root/$name"; done
while [ "$1" != -- ]; do
    mount --bind "$1" "$root$2"
    shift 2
done
shift
exec chroot "$root" /usr/bin/env PATH=/usr/local/bin:/usr/bin "$@"
"""


@cache
def unpack_load_image() -> Path:
    """Return the image's root directory. Tests share it, so do not write to it."""
    archive_path = build_load_image(resolve_lab_paths(), print)
    root = archive_path.with_name("root")
    if root.exists():
        return root
    with tempfile.TemporaryDirectory(dir=root.parent) as folder, tarfile.open(archive_path) as archive:
        partial = Path(folder, "root")
        (image,) = json.load(archive.extractfile("manifest.json"))
        for name in image["Layers"]:
            with tarfile.open(fileobj=archive.extractfile(name)) as layer:
                layer.extractall(partial, filter="tar")
        for name in _MOUNT_POINTS:
            (partial / name).mkdir(exist_ok=True)
        # A container runtime provides this file. Without a name server in it, lookups stay on the loopback.
        (partial / "etc/resolv.conf").write_text("")
        with suppress(OSError):  # A parallel test was faster.
            partial.rename(root)
    return root


def build_image_command(argv: Sequence[str], binds: Mapping[str, Path] | None = None) -> tuple[str, ...]:
    """Return a command that runs `argv` in the image, in a private mount namespace. The process keeps its PID.

    It sees this machine's /proc, /sys and /dev, and an empty /tmp and /stressor. `binds` maps a path that exists
    there, such as /stressor or /sys/devices/system/cpu/cpu0/cache, to the file or directory that replaces it.
    """
    pairs = []
    for inside, outside in (binds or {}).items():
        pairs += [str(outside), inside]
    return ("unshare", "--mount", "sh", "-euc", _ENTER_SCRIPT, "sh", str(unpack_load_image()), *pairs, "--", *argv)


def find_vegeta() -> Path:
    """vegeta is linked statically, so it also runs outside the image."""
    return unpack_load_image() / "usr/bin/vegeta"
