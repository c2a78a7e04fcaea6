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


def accident(
    *damages: str, minute: float, wait: float, stop: bool = False, load: Load = "light"
) -> Callable[[Play], Scenario]:
    return lambda play: Scenario(play, "accident", minute, load, wait, frozenset(damages), stop)


def quiet(*, minute: float, wait: float = 0, stop: bool = False, load: Load = "light") -> Callable[[Play], Scenario]:
    return lambda play: Scenario(play, "quiet", minute, load, wait, stop=stop)


def intended(*, minute: float, wait: float) -> Callable[[Play], Scenario]:
    return lambda play: Scenario(play, "intended", minute, "light", wait)
