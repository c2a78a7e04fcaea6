"""The users' requests, which arrive at random times, and the regular jobs."""

import random
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from threading import Event, Lock, Thread

# Each action of a user, with its weight.
Actions = dict[Callable[[], object], int]
# Each regular job, with the seconds between its runs.
Jobs = dict[Callable[[], object], float]


class Traffic:
    def __init__(self, clients: int) -> None:
        self.running = Event()
        self.outcomes: Counter[str] = Counter()
        self._clients = [Lock() for _ in range(clients)]
        # Keeps busy clients from starving `held`.
        self._turnstile = Lock()

    def start(self, actions: Actions, per_second: float, jobs: Jobs) -> None:
        self.running.set()
        for client in self._clients:
            Thread(target=self._send, args=(client, actions, per_second / len(self._clients)), daemon=True).start()
        for job, seconds in jobs.items():
            self._clients.append(worker := Lock())
            Thread(target=self._repeat, args=(worker, job, seconds), daemon=True).start()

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
            self._perform(client, action)

    def _repeat(self, worker: Lock, job: Callable[[], object], seconds: float) -> None:
        while self.running.wait():
            time.sleep(seconds - time.time() % seconds)
            self._perform(worker, job)

    def _perform(self, client: Lock, action: Callable[[], object]) -> None:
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
