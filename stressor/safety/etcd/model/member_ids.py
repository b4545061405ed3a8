"""Member IDs, which etcd prints in decimal or in hexadecimal."""

import re

_DECIMAL = re.compile(r"[0-9]{1,20}")
_HEX = re.compile(r"(?:0x)?([0-9a-f]{1,16})", re.IGNORECASE)


def format_member_id(member_id: str) -> str:
    """Return a decimal id as etcdctl prints it. Any other text is returned unchanged.

    Ids are decimal in etcd's JSON gateway and in stored data. etcdctl, etcd's log and its metrics use hexadecimal, and
    etcdctl accepts nothing else.
    """
    return f"{int(member_id):x}" if _DECIMAL.fullmatch(member_id) else member_id


def parse_hex_member_id(text: str) -> str | None:
    """Return the decimal form of a hexadecimal id, or None if `text` is not one."""
    match = _HEX.fullmatch(text.strip())
    return None if match is None else str(int(match[1], 16))


def parse_member_id(text: str) -> frozenset[str]:
    """Return the decimal ids that `text` can mean: none, one, or two.

    Up to 16 digits are valid in both bases. The caller decides by the member list.
    """
    text = text.strip()
    is_decimal = _DECIMAL.fullmatch(text) is not None and int(text) < 2**64
    candidates = (str(int(text)) if is_decimal else None, parse_hex_member_id(text))
    return frozenset(candidate for candidate in candidates if candidate is not None)
