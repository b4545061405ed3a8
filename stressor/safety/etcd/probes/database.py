"""Read the revision, members and cluster UID from an etcd database or snapshot, without etcd's tools.

A plan must tell them before any tool is installed, and a stopped member answers no request. The file is a bbolt B+tree
(go.etcd.io/bbolt, internal/common), and only the pages on the way to those values are read.
"""

import json
import os
import struct
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import islice
from pathlib import Path

from stressor.base.common.varint import parse_varint
from stressor.safety.etcd.model.facts import DatabaseSummary
from stressor.safety.etcd.model.readings import Alarm, ListedMember
from stressor.safety.etcd.versions import select_newest

ReadBytes = Callable[[int, int], bytes]
"""Returns the bytes at an offset, up to a length."""
BLOCK_BYTES = 64 * 1024

_PAGE_HEADER = struct.Struct("<QHHI")
"""Page number, flags, element count, and the count of further pages."""
_META = struct.Struct("<IIIIQQQQQQ")
"""Magic, format version, page size, flags, root page, its sequence, free list, page count, transaction, checksum."""
_BRANCH_ELEMENT = struct.Struct("<IIQ")
_LEAF_ELEMENT = struct.Struct("<IIII")
_BUCKET_HEADER = struct.Struct("<QQ")
_MAGIC, _BRANCH, _LEAF = 0xED0CDAED, 1, 2
_PAGE_SIZES = (4096, 8192, 16384, 32768, 65536)
_MAX_DEPTH = 32
_NAMESPACE_KEY_END = b"/namespaces/kube-system"
"""The start of the key is the API server's --etcd-prefix."""
_ALARMS = {b"\x10\x01": Alarm.NOSPACE, b"\x10\x02": Alarm.CORRUPT}
"""By the last two bytes of an alarm's key, which encode field 2 of AlarmMember."""
_PROTOBUF_PREFIX = b"k8s\0"

Entry = tuple[bytes, bytes]


class DatabaseError(Exception):
    """The file is not a readable etcd database."""


class EmptyDatabaseError(DatabaseError):
    """The file is a valid bbolt database, to which etcd has written nothing."""


def create_block_reader(path: str, read_output: Callable[[tuple[str, ...]], bytes]) -> ReadBytes:
    """Return a cached reader of a remote file. `read_output` runs a command on its host."""

    @lru_cache(maxsize=256)
    def read_block(number: int) -> bytes:
        return read_output(("dd", f"if={path}", f"bs={BLOCK_BYTES}", f"skip={number}", "count=1"))

    def read(offset: int, length: int) -> bytes:
        first, start = divmod(offset, BLOCK_BYTES)
        last = (offset + length - 1) // BLOCK_BYTES
        return b"".join(map(read_block, range(first, last + 1)))[start : start + length]

    return read


def read_database(
    read: ReadBytes, size_bytes: int, max_leaves: int | None = None, wanted_uid: str | None = None
) -> DatabaseSummary:
    """Summarize a database. Raises DatabaseError.

    The search for the cluster's UID ends after `max_leaves` pages. Among several clusters, it prefers `wanted_uid`.
    """
    try:
        return _summarize(_open_tree(read, size_bytes), max_leaves, wanted_uid)
    except (struct.error, ValueError, KeyError, TypeError, IndexError) as error:
        raise DatabaseError(f"its content is damaged ({type(error).__name__})") from error


def read_local_database(path: Path, max_leaves: int | None = None, wanted_uid: str | None = None) -> DatabaseSummary:
    """Summarize a file on this machine. Raises DatabaseError and OSError."""
    with path.open("rb") as file:
        fd = file.fileno()
        size_bytes = os.fstat(fd).st_size
        return read_database(lambda offset, length: os.pread(fd, length, offset), size_bytes, max_leaves, wanted_uid)


@dataclass(frozen=True, slots=True)
class _Tree:
    read: ReadBytes
    page_size: int
    page_count: int
    root: int

    def read_page(self, number: int) -> bytes:
        page = self.read(number * self.page_size, self.page_size) if number < self.page_count else b""
        stored_number, _, _, further_pages = _PAGE_HEADER.unpack_from(page)
        if stored_number != number or number + further_pages >= self.page_count:
            raise DatabaseError(f"its page {number} is damaged")
        if further_pages:
            page += self.read((number + 1) * self.page_size, further_pages * self.page_size)
        return page

    def walk_leaves(self, page: bytes, *, backwards: bool = False, depth: int = 0) -> Iterator[list[Entry]]:
        """Yield the entries of each leaf below `page`, in the order of their keys."""
        _, flags, count, _ = _PAGE_HEADER.unpack_from(page)
        if flags == _LEAF:
            yield [_read_leaf_entry(page, index) for index in range(count)]
            return
        if flags != _BRANCH or depth > _MAX_DEPTH:
            raise DatabaseError("its tree is damaged")
        for index in reversed(range(count)) if backwards else range(count):
            _, _, child = _BRANCH_ELEMENT.unpack_from(page, _PAGE_HEADER.size + index * _BRANCH_ELEMENT.size)
            yield from self.walk_leaves(self.read_page(child), backwards=backwards, depth=depth + 1)

    def list_entries(self, page: bytes) -> dict[bytes, bytes]:
        entries: dict[bytes, bytes] = {}
        for leaf in self.walk_leaves(page):
            entries.update(leaf)
        return entries

    def open_bucket(self, value: bytes) -> bytes:
        """Return a bucket's first page. That of a small bucket is stored in the value itself."""
        root, _ = _BUCKET_HEADER.unpack_from(value)
        return self.read_page(root) if root else value[_BUCKET_HEADER.size :]


def _read_leaf_entry(page: bytes, index: int) -> Entry:
    offset = _PAGE_HEADER.size + index * _LEAF_ELEMENT.size
    _, position, key_size, value_size = _LEAF_ELEMENT.unpack_from(page, offset)
    key_end = offset + position + key_size
    return page[offset + position : key_end], page[key_end : key_end + value_size]


def _open_tree(read: ReadBytes, size_bytes: int) -> _Tree:
    """Return the tree of the newer of the two meta pages. A crash can leave the other half written."""
    candidates = []
    for offset in (0, *_PAGE_SIZES):
        meta = read(offset + _PAGE_HEADER.size, _META.size)
        if len(meta) < _META.size:
            break
        magic, _, page_size, _, root, _, _, page_count, transaction, checksum = _META.unpack(meta)
        if magic == _MAGIC and checksum == _compute_fnv(meta[:-8]) and offset in (0, page_size):
            candidates.append((transaction, _Tree(read, page_size, page_count, root)))
        if len(candidates) == 2:
            break
    if not candidates:
        raise DatabaseError("it is not an etcd database")
    _, tree = max(candidates, key=lambda candidate: candidate[0])
    if tree.page_count * tree.page_size > size_bytes:
        raise DatabaseError(f"it is truncated: {size_bytes} of {tree.page_count * tree.page_size} bytes")
    return tree


def _compute_fnv(data: bytes) -> int:
    """Return the 64-bit FNV-1a hash."""
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 % 2**64
    return value


def _summarize(tree: _Tree, max_leaves: int | None, wanted_uid: str | None) -> DatabaseSummary:
    buckets = tree.list_entries(tree.read_page(tree.root))
    if b"key" not in buckets:
        raise EmptyDatabaseError("it holds no etcd data")

    def read_small_bucket(name: bytes) -> dict[bytes, bytes]:
        return tree.list_entries(tree.open_bucket(buckets[name])) if name in buckets else {}

    cluster_version = read_small_bucket(b"cluster").get(b"clusterVersion", b"").decode()
    storage_version = read_small_bucket(b"meta").get(b"storageVersion", b"").decode()
    version = select_newest((storage_version, cluster_version))
    members = tuple(map(_parse_member, read_small_bucket(b"members").values()))
    keys = tree.open_bucket(buckets[b"key"])
    revision = 0
    for leaf in tree.walk_leaves(keys, backwards=True):
        if leaf:
            # An entry's key starts with its revision.
            revision = int.from_bytes(leaf[-1][0][:8], "big")
            break

    alarms = frozenset(_ALARMS[key[-2:]] for key in read_small_bucket(b"alarm") if key[-2:] in _ALARMS)
    summary = DatabaseSummary(revision, version, members, alarms=alarms)
    return _add_cluster_uid(summary, tree.walk_leaves(keys), max_leaves, wanted_uid)


def _add_cluster_uid(
    summary: DatabaseSummary, leaves: Iterator[list[Entry]], max_leaves: int | None, wanted_uid: str | None
) -> DatabaseSummary:
    has_namespace = False
    for leaf in islice(leaves, max_leaves):
        for _, stored in leaf:
            # A KeyValue has its key in field 1, and its value in field 5.
            fields = _parse_protobuf(stored) if _NAMESPACE_KEY_END in stored else {}
            if not fields.get(1, b"").endswith(_NAMESPACE_KEY_END):
                continue
            has_namespace = True
            if uid := parse_namespace_uid(fields.get(5, b"")):
                summary = replace(summary, cluster_uid=uid)
                if wanted_uid in (None, uid):
                    return summary
    is_all_read = next(leaves, None) is None
    return replace(summary, lacks_namespace=is_all_read and not has_namespace)


def _parse_member(stored: bytes) -> ListedMember:
    member = json.loads(stored)
    peer_urls, client_urls = tuple(member["peerURLs"]), tuple(member.get("clientURLs", ()))
    return ListedMember(str(member["id"]), member.get("name", ""), peer_urls, client_urls, "isLearner" in member)


def parse_namespace_uid(value: bytes) -> str | None:
    """Return the UID of a stored namespace. None for an encrypted value, and for anything else."""
    try:
        return _decode_namespace_uid(value)
    except ValueError, KeyError, TypeError, IndexError:
        # A client may store any value under this key. That is no damage.
        return None


def _decode_namespace_uid(value: bytes) -> str | None:
    if value.startswith(b"{"):
        document = json.loads(value)
        return str(document["metadata"]["uid"]) if document["kind"] == "Namespace" else None
    if not value.startswith(_PROTOBUF_PREFIX):
        return None
    # Field numbers: runtime.Unknown (1 type, 2 object), TypeMeta (2 kind), Namespace (1 metadata), ObjectMeta (5 UID).
    envelope = _parse_protobuf(value.removeprefix(_PROTOBUF_PREFIX))
    if _parse_protobuf(envelope[1]).get(2) != b"Namespace":
        return None
    metadata = _parse_protobuf(envelope[2])[1]
    return _parse_protobuf(metadata)[5].decode()


def _parse_protobuf(data: bytes) -> dict[int, bytes]:
    """Return the strings and nested messages by field number. The messages read here have only those and integers."""
    fields, offset = {}, 0
    while offset < len(data):
        tag, offset = parse_varint(data, offset, len(data))
        number, offset = parse_varint(data, offset, len(data))
        if tag & 7 == 2:
            fields[tag >> 3] = data[offset : offset + number]
            offset += number
    return fields
