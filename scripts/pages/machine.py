"""Name the machine of the results once, and then each result that does not record it."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

Document = Mapping[str, Any]


def render_machine(results: Sequence[Document], abort: Document, changepoint: Document) -> Iterator[str]:
    """`results` are the evidence files. The two benchmarks describe their machine in fields of their own."""
    ((machine, _),) = Counter(result["machine"] for result in results).most_common(1)
    yield f"The machine: {machine}."

    exceptions: dict[str, list[str]] = {}
    for result in results:
        if result["machine"] != machine:
            exceptions.setdefault(result["machine"], []).append(result["evidence"])
    cores, cpu, kernel = (abort["machine"][key] for key in ("cores", "cpu", "kernel"))
    if machine.startswith(f"{cores} cores") and machine.endswith(kernel):
        yield f"Its CPU is {cpu}."
    else:
        exceptions[f"{cores} cores ({cpu}), Linux {kernel}"] = ["bench-abort"]
    if changepoint["machine"]["cpu"] != cpu:
        exceptions.setdefault(changepoint["machine"]["cpu"], []).append("bench-changepoint")

    for description, names in exceptions.items():
        listed = ", ".join(f"`{name}`" for name in sorted(names))
        yield f"The machine of {listed}: {description}."

    measurements = [*abort.get("speed", {}).values(), *abort["scenarios"].values()]
    for clients in abort["sizes"].values():
        measurements.extend(clients.values())
    stamps = [measurement["made"] for measurement in measurements]
    for revision, other_cpu in sorted({(stamp["revision"], stamp.get("cpu", cpu)) for stamp in stamps}):
        if other_cpu != cpu:
            yield f"The CPU of `bench-abort` at `{revision}`: {other_cpu}."
