"""Which version of etcd opens which data.

etcd exits if its database or its cluster has a newer minor version than the program
(server/storage/schema/schema.go, server/etcdserver/version/downgrade.go). A rolling upgrade that is rolled back halfway
leaves such members.
"""

import re
from collections.abc import Iterable

Version = tuple[int, int]


def parse_minor_version(text: str) -> Version | None:
    """Return (3, 5) for `3.5.21`, `v3.5.21` or `3.5.21-0`. Another major version is a vendor's own numbering."""
    match = re.match(r"v?3\.(\d{1,4})\.\d", text)
    return None if match is None else (3, int(match[1]))


def format_version(version: Version) -> str:
    return f"{version[0]}.{version[1]}"


def get_image_tag(image: str) -> str:
    """Return an empty string for an image that has only a digest."""
    name = image.partition("@")[0].rpartition("/")[2]
    return name.partition(":")[2]


def select_newest(versions: Iterable[str]) -> str:
    """Return an empty string if none can be parsed."""
    known = _index_by_version(versions)
    return known[max(known)] if known else ""


def select_oldest(versions: Iterable[str]) -> str:
    """Return an empty string if none can be parsed."""
    known = _index_by_version(versions)
    return known[min(known)] if known else ""


def _index_by_version(texts: Iterable[str]) -> dict[Version, str]:
    return {version: text for text in texts if (version := parse_minor_version(text))}


def is_older(version: str, other: str) -> bool:
    """Compare minor versions. False if either is unknown: etcd itself then still refuses data that is too new."""
    parsed, other_parsed = parse_minor_version(version), parse_minor_version(other)
    return parsed is not None and other_parsed is not None and parsed < other_parsed


def describe_version(version: str) -> str:
    """Return `etcd 3.7` for `3.7.4`."""
    parsed = parse_minor_version(version)
    return "etcd of an unknown version" if parsed is None else f"etcd {format_version(parsed)}"
