"""ShareDB keeps the cards and notes that teams edit together, each with the log of its operations."""

import random

from recorder.application import Application, unique, words
from recorder.oplog import Document
from recorder.scenario import accident, intended, quiet
from recorder.traffic import Actions

# ShareDB keeps a deleted document, without a type.
LIVE = {"_type": {"$ne": None}}
COLUMNS = ["backlog", "doing", "review", "done"]


class Driver(Application):
    title = "ShareDB 7.0.0"
    rates = {"light": 0.3, "heavy": 20}

    def install(self) -> None:
        self.serve("node", "server.mjs")
        for _ in range(25):
            self.add_note()
        for _ in range(120):
            self.add_card()

    def actions(self) -> Actions:
        return {
            self.edit_note: 35,
            self.edit_card: 20,
            self.move: 18,
            self.comment: 12,
            self.assign: 6,
            self.add_card: 6,
            self.discard: 2,
            self.add_note: 1,
        }

    def submit(self, collection: str, document: Document, *components: Document) -> None:
        self.call("PATCH", f"/{collection}/{document['_id']}", components)

    def set_field(self, card: Document, field: str, value: object) -> None:
        self.submit("cards", card, {"p": [field], "od": card.get(field), "oi": value})

    def type_into(self, collection: str, document: Document) -> None:
        self.submit(collection, document, {"p": ["text", len(document["text"])], "si": f" {words(1)}"})

    def board(self, number: int) -> list[Document]:
        return list(self.db.cards.find({"board": number}))

    def add_note(self) -> None:
        self.call("PUT", f"/notes/{unique('n')}", {"title": words(2), "text": words(12)})

    def add_card(self) -> None:
        card = {
            "board": random.randrange(4),
            "column": random.choice(COLUMNS),
            "owner": f"user{random.randrange(12)}",
            "text": words(6),
            "comments": [],
        }
        self.call("PUT", f"/cards/{unique('c')}", card)

    def edit_note(self) -> None:
        self.type_into("notes", self.one("notes", LIVE))

    def edit_card(self) -> None:
        self.type_into("cards", self.one("cards", LIVE))

    def move(self) -> None:
        self.set_field(self.one("cards", LIVE), "column", random.choice(COLUMNS))

    def assign(self) -> None:
        self.set_field(self.one("cards", LIVE), "owner", f"user{random.randrange(12)}")

    def comment(self) -> None:
        card = self.one("cards", LIVE)
        self.submit("cards", card, {"p": ["comments", len(card["comments"])], "li": words(4)})

    def discard(self) -> None:
        self.call("DELETE", f"/cards/{self.one('cards', LIVE)['_id']}", {})

    @quiet(minute=8, wait=10)
    def minutes_taken(self) -> None:
        """Somebody types 60 words into one note during a meeting."""
        note = {"_id": self.one("notes")["_id"]}
        for _ in self.paced(range(60), 0.6):
            self.type_into("notes", self.one("notes", note))

    @accident("cards", "o_cards", minute=16, wait=45)
    def wrong_board_deleted(self) -> None:
        """An administrator deletes all cards of the wrong board. ShareDB leaves an empty document for each."""
        with self.mistake():
            for card in self.board(1):
                self.call("DELETE", f"/cards/{card['_id']}", {})

    @quiet(minute=24, wait=10)
    def sprint_planned(self) -> None:
        """A team moves twelve cards and assigns twelve within half a minute."""
        for _ in self.paced(range(12), 2.5):
            self.move()
            self.assign()

    @accident("o_notes", minute=32, wait=30)
    def operations_dropped(self) -> None:
        """An operator takes the notes' log of operations for an old copy, and drops it."""
        with self.mistake():
            self.connect().o_notes.drop()

    @intended(minute=40, wait=10)
    def priority_added(self) -> None:
        """A release adds a priority to every card through ShareDB."""
        with self.traffic.held():
            for card in self.db.cards.find(LIVE):
                self.set_field(card, "priority", "normal")

    @accident("cards", "o_cards", minute=48, wait=20)
    def integration_closes_cards(self) -> None:
        """A rate-limited integration moves 40 open cards to done, one a second."""
        for _ in self.paced(range(40), 1):
            with self.mistake():
                self.set_field(self.one("cards", LIVE | {"column": {"$ne": "done"}}), "column", "done")

    @quiet(minute=56.5)
    def an_hour(self) -> None:
        """An hour of typing, comments and moved cards."""

    @accident("notes", "o_notes", minute=57, wait=45)
    def notes_truncated(self) -> None:
        """A job writes each note's preview into its text, which keeps 40 characters. Users go on typing."""
        with self.mistake():
            for note in self.db.notes.find(LIVE):
                self.submit("notes", note, {"p": ["text"], "od": note["text"], "oi": note["text"][:40]})

    @quiet(minute=1.5, load="heavy")
    def workshop(self) -> None:
        """The whole company edits cards and notes at once."""

    @accident("cards", minute=1.7, wait=10, load="heavy")
    def field_renamed_early(self) -> None:
        """A migration of an unreleased branch renames owner in all cards, while the old release still writes it."""
        with self.mistake():
            self.connect().cards.update_many({}, {"$rename": {"owner": "assignee"}})

    @accident("cards", "o_cards", minute=2.1, wait=15, stop=True, load="heavy")
    def comments_cleared(self) -> None:
        """A moderation script clears all comments of 60 cards instead of the spam, until the service is stopped."""
        for _ in self.paced(range(60), 0.05):
            with self.mistake():
                self.set_field(self.one("cards", {"comments.0": {"$exists": True}}), "comments", [])
