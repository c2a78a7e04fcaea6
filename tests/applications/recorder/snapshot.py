"""The contents of a database at one oplog position, and the way back to them."""

from dataclasses import dataclass

from bson import Timestamp
from pymongo.database import Database

from .oplog import Document, Documents, Oplog, key_of

# One round for collections, one for contents, one to compare, and spares for a pass of the TTL monitor.
ROUNDS = 6


@dataclass(frozen=True)
class Snapshot:
    position: Timestamp
    collections: dict[str, Document]
    indexes: dict[tuple[str, str], Document]
    documents: Documents


def take(db: Database[Document]) -> Snapshot:
    oplog = Oplog(db)
    while True:
        position = oplog.position()
        collections = {found["name"]: dict(found) for found in db.list_collections()}
        indexes = {(name, index["name"]): dict(index) for name in collections for index in db[name].list_indexes()}
        documents = {key_of(name, document): document for name in collections for document in db[name].find()}

        # The TTL monitor writes even while the application is suspended.
        if not oplog.between(position, oplog.position()):
            return Snapshot(position, collections, indexes, documents)


def set_back(db: Database[Document], now: Snapshot, wanted: Snapshot) -> Timestamp:
    """Returns a position at which the database had the wanted contents again."""
    for _ in range(ROUNDS):
        if _strangers(now, wanted):
            _set_back_collections(db, now, wanted)
        elif now.documents != wanted.documents or now.indexes.keys() != wanted.indexes.keys():
            _set_back_contents(db, now, wanted)
        else:
            return now.position
        now = take(db)
    raise SystemExit(f"cannot set {db.name} back: does another program write to it?")


def _strangers(now: Snapshot, wanted: Snapshot) -> list[str]:
    """The collections that were created, dropped or replaced."""
    names = now.collections | wanted.collections
    return [name for name in names if now.collections.get(name) != wanted.collections.get(name)]


def _set_back_collections(db: Database[Document], now: Snapshot, wanted: Snapshot) -> None:
    for name in _strangers(now, wanted):
        db.drop_collection(name)
        if collection := wanted.collections.get(name):
            # Later entries must name the UUID that the collection had, which only `applyOps` can set.
            create = {"create": name, "idIndex": collection["idIndex"], **collection["options"]}
            entry = {"op": "c", "ns": f"{db.name}.$cmd", "ui": collection["info"]["uuid"], "o": create}
            db.client.admin.command("applyOps", [entry])


def _set_back_contents(db: Database[Document], now: Snapshot, wanted: Snapshot) -> None:
    for name, index in now.indexes.keys() - wanted.indexes.keys():
        db[name].drop_index(index)

    for name in wanted.collections:
        if wrong := _only_in(now, wanted, name):
            db[name].delete_many({"_id": {"$in": [document["_id"] for document in wrong]}})
        if missing := _only_in(wanted, now, name):
            db[name].insert_many(missing)

    for name, index in wanted.indexes.keys() - now.indexes.keys():
        db.command("createIndexes", name, indexes=[wanted.indexes[name, index]])


def _only_in(one: Snapshot, other: Snapshot, collection: str) -> list[Document]:
    return [found for key, found in one.documents.items() if key[0] == collection and other.documents.get(key) != found]
