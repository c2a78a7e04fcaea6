"""What a driver has to provide, and what it can use."""

import inspect
import json
import os
import random
import signal
import socket
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection, HTTPMessage
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, TypeVar

from bson import Timestamp
from bson.raw_bson import RawBSONDocument
from pymongo import MongoClient
from pymongo.database import Database

from .oplog import Document, Oplog, collections_of
from .scenario import Load
from .traffic import Actions, Jobs, Traffic

Item = TypeVar("Item")
LOOPBACK = "127.0.0.1"
WORDS = "amber birch cedar delta ember fjord grove heron inlet juniper kelp larch marsh north oak pine".split()


def words(count: int) -> str:
    return " ".join(random.choices(WORDS, k=count))


def unique(prefix: str) -> str:
    return f"{prefix}{random.getrandbits(32):08x}"


class Application(ABC):
    title: str
    # The users' actions a second, less the time that they take.
    rates: dict[Load, float]
    clients = 3
    # Collections that jobs or TTL indexes write on their own. An accident in them could not be labelled.
    background: frozenset[str] = frozenset()
    # Collections in which the requests of a mistake leave harmless traces.
    incidental: frozenset[str] = frozenset()

    def __init__(self, server_port: int, database: str, speed: float) -> None:
        self.resources = ExitStack()
        self.uri = f"mongodb://{LOOPBACK}:{server_port}/{database}"
        self.db = self.connect()
        self.traffic = Traffic(self.clients)
        self.speed = speed
        # The oplog positions before and after each step of an accident.
        self._steps: list[tuple[Timestamp, Timestamp]] = []

        with socket.create_server((LOOPBACK, 0)) as free:
            self.port = free.getsockname()[1]
        home = self.resources.enter_context(TemporaryDirectory())
        self.environment = {"PATH": os.environ["PATH"], "HOME": home, "MONGO_URI": self.uri, "PORT": str(self.port)}
        self._directory = Path(inspect.getfile(type(self))).parent
        self._processes: list[subprocess.Popen[bytes]] = []

    @abstractmethod
    def install(self) -> None:
        """Starts the application, and enters its first data."""

    @abstractmethod
    def actions(self) -> Actions:
        """The ordinary work. It keeps its state in the database only, because that is set back."""

    def jobs(self) -> Jobs:
        """The ordinary work that runs by the clock."""
        return {}

    @contextmanager
    def mistake(self) -> Iterator[None]:
        """One step of an accident. No user's request runs meanwhile, so its writes are known exactly."""
        oplog = Oplog(self.db)
        with self.traffic.held():
            before = oplog.position()
            yield
            self._steps.append((before, oplog.position()))

    def mistaken(self, entries: list[RawBSONDocument]) -> set[Timestamp]:
        """The positions of those entries of a branch that `mistake` wrote."""
        return {
            entry["ts"]
            for entry in entries
            if any(before < entry["ts"] <= after for before, after in self._steps)
            and not collections_of(entry) <= self.background
        }

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds / self.speed)

    def paced(self, items: Iterable[Item], seconds: float) -> Iterator[Item]:
        for item in list(items):
            yield item
            self.sleep(seconds * random.uniform(0.5, 1.5))

    def connect(self) -> Database[Document]:
        """A client with its own sessions, as a script or a shell has."""
        client: MongoClient[Document] = self.resources.enter_context(MongoClient(self.uri))
        return client.get_default_database()

    def some(self, count: int, collection: str, query: Document | None = None) -> list[Document]:
        return list(self.db[collection].aggregate([{"$match": query or {}}, {"$sample": {"size": count}}]))

    def one(self, collection: str, query: Document | None = None) -> Document:
        return self.some(1, collection, query)[0]

    def run(self, *command: str) -> None:
        subprocess.run(command, cwd=self._directory, env=self.environment, check=True)

    def spawn(self, *command: str) -> subprocess.Popen[bytes]:
        process = self.resources.enter_context(subprocess.Popen(command, cwd=self._directory, env=self.environment))
        self.resources.callback(process.kill)
        self._processes.append(process)
        return process

    def serve(self, *command: str) -> None:
        process = self.spawn(*command)
        while process.poll() is None:
            with socket.socket() as probe:
                if probe.connect_ex((LOOPBACK, self.port)) == 0:
                    return
            time.sleep(0.5)
        raise RuntimeError(f"{command} ended before it listened: are its packages installed?")

    @contextmanager
    def suspended(self) -> Iterator[None]:
        with self.traffic.held(), ExitStack() as stack:
            for process in self._processes:
                process.send_signal(signal.SIGSTOP)
                stack.callback(process.send_signal, signal.SIGCONT)
            yield

    def request(self, method: str, path: str, body: str | None, headers: dict[str, str]) -> tuple[HTTPMessage, bytes]:
        with closing(HTTPConnection(LOOPBACK, self.port, timeout=120)) as connection:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            content = response.read()

        if response.status >= 400:
            raise RuntimeError(f"{response.status} {content[:300]!r} for {method} {path}")
        return response.headers, content

    def call(self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
        """A request to a JSON API."""
        headers = dict(headers or {})
        text = None
        if body is not None:
            headers["Content-Type"] = "application/json"
            text = json.dumps(body, default=str)

        _, content = self.request(method, path, text, headers)
        return json.loads(content or "null")
