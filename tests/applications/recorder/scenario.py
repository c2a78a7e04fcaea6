"""Decorators that turn a method of a driver into a history. Its docstring is the story."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

Kind = Literal["accident", "quiet", "intended"]
Load = Literal["light", "heavy"]
Play = Callable[[Any], None]


@dataclass(frozen=True)
class Scenario:
    play: Play
    kind: Kind
    # The minutes of ordinary traffic before it, in the recording with this load.
    minute: float
    load: Load
    # The seconds from its end to the search.
    wait: float
    # The collections that the mistake writes, which the recorder checks.
    damages: frozenset[str] = frozenset()
    # Whether the users' requests end with it.
    stop: bool = False
    # The seconds by which the backup begins before it; without them, it begins after the installation.
    backup: int | None = None


def accident(
    *damages: str, minute: float, wait: float, stop: bool = False, load: Load = "light", backup: int | None = None
) -> Callable[[Play], Scenario]:
    return lambda play: Scenario(play, "accident", minute, load, wait, frozenset(damages), stop, backup)


def quiet(
    *, minute: float, wait: float = 0, stop: bool = False, load: Load = "light", backup: int | None = None
) -> Callable[[Play], Scenario]:
    return lambda play: Scenario(play, "quiet", minute, load, wait, stop=stop, backup=backup)


def intended(*, minute: float, wait: float) -> Callable[[Play], Scenario]:
    return lambda play: Scenario(play, "intended", minute, "light", wait)
