"""Immutable collections that share most of their storage with the copy that an update returns.

The controller makes a new state for every sample. Copying a value for every host each time would cost time in
proportion to the square of the number of hosts.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import chain
from typing import Protocol

CHUNK_SIZE = 64
"""An update copies one chunk and the list of chunks: 143 references for 5,000 values."""


@dataclass(frozen=True, slots=True, eq=False)
class PersistentMap[K, V](Mapping[K, V]):
    """A mapping in insertion order. Replacing a value is cheap; adding a key copies the index of all keys."""

    _positions: Mapping[K, int] = field(default_factory=dict)
    _chunks: tuple[tuple[V, ...], ...] = ()

    @classmethod
    def from_mapping(cls, items: Mapping[K, V]) -> PersistentMap[K, V]:
        values = tuple(items.values())
        chunks = tuple(values[start : start + CHUNK_SIZE] for start in range(0, len(values), CHUNK_SIZE))
        return cls({key: position for position, key in enumerate(items)}, chunks)

    def with_value(self, key: K, value: V) -> PersistentMap[K, V]:
        positions = self._positions if key in self._positions else {**self._positions, key: len(self)}
        number, offset = divmod(positions[key], CHUNK_SIZE)
        old = self._chunks[number] if number < len(self._chunks) else ()
        chunk = (*old[:offset], value, *old[offset + 1 :])
        return PersistentMap(positions, (*self._chunks[:number], chunk, *self._chunks[number + 1 :]))

    def iterate_values(self) -> Iterator[V]:
        """Like `values`, without a lookup for each key."""
        return chain.from_iterable(self._chunks)

    def __getitem__(self, key: K) -> V:
        number, offset = divmod(self._positions[key], CHUNK_SIZE)
        return self._chunks[number][offset]

    def __iter__(self) -> Iterator[K]:
        return iter(self._positions)

    def __len__(self) -> int:
        return len(self._positions)


class HasSeries(Protocol):
    @property
    def series(self) -> tuple[str, str]: ...


@dataclass(frozen=True, slots=True)
class MonitorSet[M: HasSeries]:
    """Monitors in a fixed order, indexed by their signal and source."""

    _monitors: PersistentMap[int, M] = field(default_factory=PersistentMap)
    _positions: Mapping[tuple[str, str], list[int]] = field(default_factory=dict)

    @classmethod
    def from_monitors(cls, monitors: Iterable[M]) -> MonitorSet[M]:
        by_position, positions = dict(enumerate(monitors)), dict[tuple[str, str], list[int]]()
        for position, monitor in by_position.items():
            positions.setdefault(monitor.series, []).append(position)
        return cls(PersistentMap.from_mapping(by_position), positions)

    def update_series(self, series: tuple[str, str], update: Callable[[M], M]) -> tuple[MonitorSet[M], list[M]]:
        """Apply `update` to the monitors of `series`. Return the new set and those monitors."""
        monitors, updated = self._monitors, []
        for position in self._positions.get(series, ()):
            old = monitors[position]
            updated.append(new := update(old))
            if new is not old:
                monitors = monitors.with_value(position, new)
        return self if monitors is self._monitors else MonitorSet(monitors, self._positions), updated

    def __iter__(self) -> Iterator[M]:
        return self._monitors.iterate_values()

    def __len__(self) -> int:
        return len(self._monitors)
