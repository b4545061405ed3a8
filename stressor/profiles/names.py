"""Function names come from an untrusted file and must be escaped for display."""


def escape_unprintable(name: str) -> str:
    """Escape control and invisible characters, which are unsafe in terminals and XML. Other characters stay."""
    if name.isprintable():
        return name
    return "".join(c if c.isprintable() else f"\\x{ord(c):02x}" for c in name)


def shorten_function_name(name: str) -> str:
    """Shorten `k8s.io/kubernetes/pkg/kubelet/pleg.(*GenericPLEG).Relist` to `pleg.(*GenericPLEG).Relist`.

    Type arguments, which may be whole structs, become `[...]` as in Go's traces.
    """
    function, _, rest = name.partition("[")
    _, closed, method = rest.rpartition("]")
    text = f"{function}[...]{method}" if closed else name
    return text.rpartition("/")[2] or name


def format_share(share: float) -> str:
    """Format a share as a percentage with three significant digits and at most three decimals.

    A few thousand samples support no more. Values of 1000 and up (many cores) keep all their digits.
    """
    value = round(100 * share, 3)
    return f"{value:.0f}" if 999.5 <= abs(value) < 1e6 else f"{value:.3g}"
