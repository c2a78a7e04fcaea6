"""Plays scenarios as branches of one run of ordinary traffic, and labels their entries."""

import json
import subprocess
import time
from pathlib import Path

from bson.raw_bson import RawBSONDocument

from . import snapshot
from .application import Application
from .oplog import Document, Documents, Oplog, collections_of, replayed
from .scenario import Scenario


class Recording:
    def __init__(self, app: Application) -> None:
        self._app = app
        self._oplog = Oplog(app.db)
        self._entries: list[RawBSONDocument] = []
        self._histories: list[Document] = []

        # The trunk is the ordinary traffic that all histories share: its entries, their result, and where it goes on.
        self._trunk: list[int] = []
        self._trunk_documents: Documents = {}
        self._trunk_position = self._oplog.position()

        app.install()
        self._installed_at = int(time.time()) + 1
        time.sleep(2)
        self._unbroken_since = time.time()

    def branch(self, scenario: Scenario) -> None:
        app = self._app
        if scenario.backup is not None:
            # A young backup must not begin in the pause that an earlier branch left.
            app.sleep(max(0, self._unbroken_since + scenario.backup + 2 - time.time()))

        with app.suspended():
            fork = snapshot.take(app.db)
        ordinary = self._oplog.between(self._trunk_position, fork.position)
        self._trunk += self._append(ordinary)
        self._trunk_documents = replayed(self._trunk_documents, ordinary)

        young = {} if scenario.backup is None else {"installed_at": int(time.time()) - scenario.backup}
        try:
            scenario.play(app)
            if scenario.stop:
                app.traffic.running.clear()
            app.sleep(scenario.wait)
        finally:
            with app.suspended():
                end = snapshot.take(app.db)
                searched_at = int(time.time()) + 1
                self._trunk_position = snapshot.set_back(app.db, end, fork)
            app.traffic.running.set()
            self._unbroken_since = time.time()

        entries = self._oplog.between(fork.position, end.position)
        if replayed(self._trunk_documents, entries) != end.documents:
            raise RuntimeError("a replay of the history does not give the server's documents")

        branch = self._append(entries)
        self._histories.append(
            {
                "name": scenario.play.__name__.replace("_", "-"),
                "kind": scenario.kind,
                "story": scenario.play.__doc__,
                "traffic": scenario.load,
                "stopped": scenario.stop,
                "seconds": searched_at - self._entries[0]["ts"].time,
                **young,
                "searched_at": searched_at,
                "entries": _ranges(self._trunk + branch),
                **self._labels(scenario, branch),
            }
        )

    def save(self, stem: Path) -> None:
        oplog = b"".join(entry.raw for entry in self._entries)
        subprocess.run(["zstd", "-19", "--quiet", "--force", "-o", f"{stem}.bson.zst"], input=oplog, check=True)

        head = {
            "application": self._app.title,
            "server": self._app.db.client.server_info()["version"],
            "database": self._app.db.name,
            "installed_at": self._installed_at,
            "entries": len(self._entries),
        }
        histories = ",\n".join(f"    {{\n{_fields(history, 6)}\n    }}" for history in self._histories)
        stem.with_suffix(".json").write_text(f'{{\n{_fields(head, 2)},\n  "histories": [\n{histories}\n  ]\n}}\n')

    def _append(self, entries: list[RawBSONDocument]) -> list[int]:
        first = len(self._entries)
        self._entries += entries
        return list(range(first, len(self._entries)))

    def _labels(self, scenario: Scenario, branch: list[int]) -> Document:
        if scenario.damages & self._app.background:
            raise RuntimeError("the accident shares a collection with background work, so it cannot be labelled")

        mistaken = self._app.mistaken([self._entries[index] for index in branch])
        accident = []
        incidental = []
        damaged: set[str] = set()
        for index in branch:
            entry = self._entries[index]
            if entry["ts"] not in mistaken:
                continue

            collections = collections_of(entry)
            if collections <= self._app.incidental - scenario.damages:
                incidental.append(index)
            else:
                accident.append(index)
                damaged |= collections

        if damaged != scenario.damages:
            raise RuntimeError(f"the mistake wrote {sorted(damaged)}, but declares {sorted(scenario.damages)}")
        return {"accident": _ranges(accident), "incidental": _ranges(incidental)}


def _ranges(indexes: list[int]) -> list[list[int]]:
    ranges: list[list[int]] = []
    for index in indexes:
        if ranges and ranges[-1][1] == index:
            ranges[-1][1] += 1
        else:
            ranges.append([index, index + 1])
    return ranges


def _fields(document: Document, indent: int) -> str:
    """One field to a line, where `json` would give a line to each number."""
    return ",\n".join(f'{" " * indent}"{name}": {json.dumps(value)}' for name, value in document.items())
