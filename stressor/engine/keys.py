from pathlib import Path

from stressor.checks.routes import RouteValidity, iter_route_hops
from stressor.model import Host, Route
from stressor.ssh.key_lifetime import UNKNOWN_VALIDITY, KeyValidity, parse_key_validity

MAX_KEY_FILE_BYTES = 64 * 1024


def read_route_validities(host: Host) -> tuple[RouteValidity, ...]:
    """Return the validity of each route, including its jump hosts' keys."""
    return tuple(_read_route_validity(route) for route in host.routes)


def _read_route_validity(route: Route) -> RouteValidity:
    validities = tuple(_read_key_validity(hop.key_path) for hop in iter_route_hops(route))
    ends = [validity.ends_unix_s for validity in validities if validity.ends_unix_s is not None]
    begins = [validity.begins_unix_s for validity in validities if validity.begins_unix_s is not None]
    return RouteValidity(
        route,
        ends_unix_s=min(ends, default=None),
        needs_touch=any(validity.needs_touch for validity in validities),
        known=all(validity.known for validity in validities),
        begins_unix_s=max(begins, default=None),
        locked=any(validity.locked for validity in validities),
    )


def has_locked_key(route: Route) -> bool:
    """Return whether any key on the route has a passphrase, in which case it was never offered."""
    return _read_route_validity(route).locked


def _read_key_validity(path: str | None) -> KeyValidity:
    if path is None:
        return UNKNOWN_VALIDITY
    certificate = Path(f"{path}-cert.pub")
    text = _read_key_file(certificate)
    if text is None and certificate.exists():
        return UNKNOWN_VALIDITY
    return parse_key_validity(_read_key_file(Path(path)), text)


def _read_key_file(path: Path) -> str | None:
    try:
        with path.open("rb") as file:
            return file.read(MAX_KEY_FILE_BYTES).decode("utf-8", "replace")
    except OSError:
        return None
