"""An application whose users go on within the requests of an accident."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from http.client import HTTPMessage
from pathlib import Path

from bson import Timestamp
from bson.raw_bson import RawBSONDocument
from pymongo import monitoring

from .application import LOOPBACK, Application
from .oplog import Document, Oplog
from .proxy import Proxy, session_of

_is_mistake = ContextVar("is_mistake", default=False)


def slowly(query: Document, milliseconds: int) -> Document:
    """The same documents, found as slowly as in a large collection, so that traffic falls within the statement."""
    return query | {"$where": f"sleep({milliseconds}) || true"}


class TracedApplication(Application):
    """Every write must go through `uri` or `connect`, which lead to the proxy. `db` is for reading."""

    def __init__(self, server_port: int, database: str, speed: float) -> None:
        super().__init__(server_port, database, speed)
        self._proxy = self.resources.enter_context(Proxy(server_port, Oplog(self.db)))
        self.resources.callback(self._proxy.shutdown)
        monitoring.register(_Marker(self._proxy))

        # Some applications use transactions only if the address names a replica set.
        options = f"directConnection=true&replicaSet={self.db.command('hello')['setName']}"
        self.uri = f"mongodb://{LOOPBACK}:{self._proxy.server_address[1]}/{database}?{options}"
        preload = Path(__file__).with_name("mark.cjs")
        self.environment |= {"MONGO_URI": self.uri, "NODE_OPTIONS": f'--require "{preload}"'}

    @contextmanager
    def mistake(self) -> Iterator[None]:
        """Marks this thread's commands, and its requests to a Node server. Nobody waits."""
        token = _is_mistake.set(True)
        try:
            yield
        finally:
            _is_mistake.reset(token)

    def mistaken(self, entries: list[RawBSONDocument]) -> set[Timestamp]:
        return self._proxy.mistaken(entries)

    def request(self, method: str, path: str, body: str | None, headers: dict[str, str]) -> tuple[HTTPMessage, bytes]:
        return super().request(method, path, body, headers | ({"X-Mistake": "1"} if _is_mistake.get() else {}))


class _Marker(monitoring.CommandListener):
    """PyMongo calls this in the thread of a command, before it sends it. A session has one command at a time."""

    def __init__(self, proxy: Proxy) -> None:
        self._sessions = proxy.marked_sessions

    def started(self, event: monitoring.CommandStartedEvent) -> None:
        if session := session_of(event.command):
            if _is_mistake.get():
                self._sessions.add(session)
            else:
                self._sessions.discard(session)

    def succeeded(self, event: monitoring.CommandSucceededEvent) -> None:
        pass

    def failed(self, event: monitoring.CommandFailedEvent) -> None:
        pass
