"""The users' requests, which arrive at random times."""

import random
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from threading import Event, Lock, Thread

# Each action of a user, with its weight.
Actions = dict[Callable[[], object], int]


class Traffic:
    def __init__(self, clients: int) -> None:
        self.running = Event()
        self.outcomes: Counter[str] = Counter()
        self._clients = [Lock() for _ in range(clients)]
        # Keeps busy clients from starving `held`.
        self._turnstile = Lock()

    def start(self, actions: Actions, per_second: float) -> None:
        self.running.set()
        for client in self._clients:
            Thread(target=self._send, args=(client, actions, per_second / len(self._clients)), daemon=True).start()

    @contextmanager
    def held(self) -> Iterator[None]:
        """Waits for the actions under way, and delays new ones."""
        with self._turnstile, ExitStack() as stack:
            for client in self._clients:
                stack.enter_context(client)
            yield

    def _send(self, client: Lock, actions: Actions, per_second: float) -> None:
        while self.running.wait():
            time.sleep(random.expovariate(per_second))
            [action] = random.choices(list(actions), list(actions.values()))

            with self._turnstile:
                client.acquire()
            try:
                if self.running.is_set():
                    action()
                    self.outcomes[action.__name__] += 1
            except Exception as error:
                # Users meet errors after an accident, and carry on.
                self.outcomes[f"{action.__name__} failed: {error!r:.150}"] += 1
            finally:
                client.release()
