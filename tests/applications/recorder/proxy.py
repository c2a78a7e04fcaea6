"""Stands between the clients and the server, and learns which oplog entries the commands of a mistake wrote.

A retryable write or a transaction has a session and a number, which its entries repeat. The entries of other commands,
such as `updateMany`, have neither. Those commands take turns within a collection, so the oplog positions before and
after one of them enclose no other such entries of that collection.
"""

import socket
import struct
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Lock, Thread
from typing import BinaryIO

import bson
from bson import Timestamp
from bson.raw_bson import RawBSONDocument

from .application import LOOPBACK
from .oplog import Document, Oplog, collections_of, operations

# The comment of a command that `mark.cjs` has traced to a mistake.
MARK = "mistake"
WRITES = {"insert", "update", "delete", "findAndModify", "create", "collMod", "createIndexes", "dropIndexes", "drop"}

OP_MSG = 2013
MORE_TO_COME = 2
# The length, two ids, the operation code and the flags.
HEADER = struct.Struct("<iiiiI")


@dataclass(frozen=True)
class Statement:
    """A command of a mistake that has no number."""

    name: str
    collection: str
    before: Timestamp
    after: Timestamp
    # The documents that it changed by the server's reply; `None` for a definition.
    documents: int | None

    def encloses(self, entry: RawBSONDocument) -> bool:
        # A user's numbered write can create a collection just after its drop.
        if _is_creation(entry) and self.name != "create":
            return False
        is_within = self.before < entry["ts"] <= self.after
        return is_within and "txnNumber" not in entry and collections_of(entry) == {self.collection}


class Proxy(ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, server_port: int, oplog: Oplog) -> None:
        super().__init__((LOOPBACK, 0), BaseRequestHandler)
        # The sessions of this process whose current command belongs to a mistake.
        self.marked_sessions: set[bytes] = set()
        self._server_port = server_port
        self._oplog = oplog
        self._turns: defaultdict[str, Lock] = defaultdict(Lock)
        self._numbers: set[tuple[bytes, int]] = set()
        self._statements: list[Statement] = []
        Thread(target=self.serve_forever, daemon=True).start()

    def mistaken(self, entries: list[RawBSONDocument]) -> set[Timestamp]:
        """The positions of those entries that marked commands wrote."""
        found = [entry for entry in entries if _number(entry) in self._numbers]
        statements, self._statements = self._statements, []
        for statement in statements:
            own = [entry for entry in entries if statement.encloses(entry)]
            count = sum(operation["op"] != "c" for entry in own for _, operation in operations(entry))
            if count != (statement.documents or 0):
                raise RuntimeError(f"{statement} encloses {count} writes: did a TTL index or a direct client write?")
            found += own

        positions = {entry["ts"] for entry in found}
        _check_creations(entries, positions)
        return positions

    def finish_request(self, request: socket.socket, client_address: object) -> None:
        with (
            suppress(ConnectionError),
            socket.create_connection((LOOPBACK, self._server_port)) as server,
            request.makefile("rb") as commands,
            server.makefile("rb") as replies,
        ):
            while True:
                message = _read(commands)
                with self._observed(_body(message)) as reply:
                    server.sendall(message)
                    if _has_more(message):
                        continue
                    # A monitor's `hello` has many replies.
                    while _has_more(answer := _read(replies)):
                        request.sendall(answer)
                    reply.update(_body(answer))
                request.sendall(answer)

    @contextmanager
    def _observed(self, command: Document) -> Iterator[Document]:
        """Surrounds the exchange of a command. The caller fills in the reply."""
        reply: Document = {}
        name, collection = next(iter(command.items()), (None, None))
        if name not in WRITES:
            yield reply
            return

        is_marked = command.get("comment") == MARK or session_of(command) in self.marked_sessions
        if number := _number(command):
            if is_marked:
                self._numbers.add(number)
            yield reply
            return

        with self._turns[collection]:
            if not is_marked:
                yield reply
                return
            before = self._oplog.position()
            yield reply
            self._statements.append(Statement(name, collection, before, self._oplog.position(), _changed(reply)))


def session_of(command: Document | RawBSONDocument) -> bytes | None:
    return bytes(command["lsid"]["id"]) if "lsid" in command else None


def _number(command: Document | RawBSONDocument) -> tuple[bytes, int] | None:
    session = session_of(command)
    return (session, command["txnNumber"]) if session and "txnNumber" in command else None


def _changed(reply: Document) -> int | None:
    if "nModified" in reply:
        return reply["nModified"] + len(reply.get("upserted", []))
    return reply.get("lastErrorObject", reply).get("n")


def _is_creation(entry: RawBSONDocument) -> bool:
    return entry["op"] == "c" and "create" in entry["o"]


def _check_creations(entries: list[RawBSONDocument], mistaken: set[Timestamp]) -> None:
    """The entry in which a write creates its collection does not say whose it is."""
    new: set[str] = set()
    for entry in entries:
        collections = collections_of(entry)
        if entry["ts"] in mistaken and collections & new:
            raise RuntimeError(f"the mistake may have created {sorted(collections & new)}: create it beforehand")
        new = new | collections if _is_creation(entry) and entry["ts"] not in mistaken else new - collections


def _read(stream: BinaryIO) -> bytes:
    start = stream.read(4)
    length = int.from_bytes(start, "little")
    message = start + stream.read(max(0, length - 4))
    if len(message) < max(length, HEADER.size):
        raise ConnectionAbortedError
    return message


def _has_more(message: bytes) -> bool:
    *_, code, flags = HEADER.unpack_from(message)
    return code == OP_MSG and bool(flags & MORE_TO_COME)


def _body(message: bytes) -> Document:
    """The command or reply of a message; empty for the handshake, which has an older format."""
    *_, code, _ = HEADER.unpack_from(message)
    offset = HEADER.size
    while code == OP_MSG:
        kind, length = struct.unpack_from("<Bi", message, offset)
        if kind == 0:
            return bson.decode(message[offset + 1 : offset + 1 + length])
        offset += 1 + length
    return {}
