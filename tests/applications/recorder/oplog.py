"""Reads the oplog of one database, and replays it in memory."""

from collections.abc import Iterable, Iterator
from typing import Any

import bson
from bson import CodecOptions, Timestamp
from bson.raw_bson import RawBSONDocument
from pymongo.database import Database

Document = dict[str, Any]
# By collection and encoded `_id`.
Documents = dict[tuple[str, bytes], Document]


class Oplog:
    def __init__(self, db: Database[Document]) -> None:
        local: Database[Any] = db.client.local
        self._entries = local.get_collection("oplog.rs", CodecOptions(RawBSONDocument))
        self._namespaces = {"$regex": rf"^{db.name}\."}

    def position(self) -> Timestamp:
        return self._entries.find().sort("$natural", -1).limit(1).next()["ts"]

    def between(self, after: Timestamp, until: Timestamp) -> list[RawBSONDocument]:
        ours = [{"ns": self._namespaces}, {"o.applyOps.ns": self._namespaces}]
        return list(self._entries.find({"ts": {"$gt": after, "$lte": until}, "op": {"$ne": "n"}, "$or": ours}))


def key_of(collection: str, document: Document) -> tuple[str, bytes]:
    return collection, bson.encode({"_id": document["_id"]})


def operations(entry: RawBSONDocument) -> Iterator[tuple[str, Document]]:
    """The operations of an entry, each with its collection."""
    decoded = bson.decode(entry.raw)
    for operation in decoded["o"].get("applyOps", [decoded]):
        if operation["op"] == "c":
            yield next(iter(operation["o"].values())), operation
        else:
            yield operation["ns"].split(".", 1)[1], operation


def collections_of(entry: RawBSONDocument) -> set[str]:
    return {collection for collection, _ in operations(entry)}


def replayed(before: Documents, entries: Iterable[RawBSONDocument]) -> Documents:
    documents = dict(before)
    for entry in entries:
        for collection, operation in operations(entry):
            body = operation["o"]
            match operation["op"]:
                case "u" if "$v" in body:
                    key = key_of(collection, operation["o2"])
                    documents[key] = _patched(documents[key], body["diff"])
                case "i" | "u":
                    documents[key_of(collection, body)] = body
                case "d":
                    del documents[key_of(collection, body)]
                case "c" if "drop" in body:
                    documents = {key: document for key, document in documents.items() if key[0] != collection}
    return documents


def _patched(value: Any, diff: Document) -> Any:
    if "a" in diff:
        return _patched_array(value, diff)

    kept = {name: field for name, field in value.items() if name not in diff.get("d", {})}
    nested = {name[1:]: _patched(value[name[1:]], inner) for name, inner in diff.items() if name.startswith("s")}
    return kept | diff.get("u", {}) | diff.get("i", {}) | nested


def _patched_array(array: list[Any], diff: Document) -> list[Any]:
    elements = dict(enumerate(array))
    for name, change in diff.items():
        if name[0] in "us":
            index = int(name[1:])
            elements[index] = change if name[0] == "u" else _patched(array[index], change)

    length = diff.get("l", max(elements, default=-1) + 1)
    return [elements.get(index) for index in range(length)]
