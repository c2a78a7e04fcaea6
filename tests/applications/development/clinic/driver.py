"""The front desk of a clinic books visits and keeps notes, through Eve."""

import random
import sys

from recorder.application import Application, words
from recorder.oplog import Document
from recorder.scenario import accident, intended, quiet
from recorder.traffic import Actions


def visit() -> Document:
    return {"room": words(1), "status": "booked", "day": random.randrange(100)}


class Driver(Application):
    title = "Eve 2.3.1"
    rates = {"light": 1}

    def install(self) -> None:
        self.serve(sys.executable, "serve.py")
        self.call("POST", "/patients", [{"name": words(2), "doctor": words(1), "note": words(4)} for _ in range(120)])
        self.call("POST", "/visits", [visit() for _ in range(250)])
        self.call("POST", "/notifications", [{"text": words(4)} for _ in range(50)])

    def actions(self) -> Actions:
        return {
            self.book: 25,
            self.check_in: 20,
            self.reschedule: 15,
            self.take_note: 20,
            self.read: 15,
            self.cancel: 5,
        }

    def patch(self, resource: str, document: Document, **fields: object) -> None:
        self.call("PATCH", f"/{resource}/{document['_id']}", fields)

    def book(self) -> None:
        self.call("POST", "/visits", visit())
        self.call("POST", "/notifications", {"text": words(4)})

    def check_in(self) -> None:
        self.patch("visits", self.one("visits", {"status": "booked"}), status="arrived")

    def reschedule(self) -> None:
        self.patch("visits", self.one("visits"), day=random.randrange(100))

    def take_note(self) -> None:
        self.patch("patients", self.one("patients"), note=words(4))

    def read(self) -> None:
        self.patch("notifications", self.one("notifications", {"read": False}), read=True)

    def cancel(self) -> None:
        self.call("DELETE", f"/visits/{self.one('visits')['_id']}")

    @accident("visits", minute=3, wait=8)
    def resource_deleted(self) -> None:
        """A DELETE with an empty id removes all visits."""
        with self.mistake():
            self.call("DELETE", "/visits")

    @quiet(minute=3.6, wait=5)
    def notifications_read(self) -> None:
        """A user marks 33 notifications as read."""
        for _ in self.paced(range(33), 0.05):
            self.read()

    @accident("patients", "patients_versions", minute=4.2, wait=5, stop=True)
    def slow_loop(self) -> None:
        """A script gives 40 patients the wrong doctor, one request at a time."""
        for patient in self.paced(self.some(40, "patients"), 0.6):
            with self.mistake():
                self.patch("patients", patient, doctor="locum")

    @intended(minute=4.8, wait=5)
    def visits_imported(self) -> None:
        """200 visits of another practice are imported."""
        self.call("POST", "/visits", [visit() for _ in range(200)])

    @accident("visits", minute=5.4, wait=8)
    def retention_deletes_too_much(self) -> None:
        """A retention script has its comparison reversed, and deletes future visits in batches."""
        script = self.connect()
        for day in self.paced(range(90, 40, -10), 1):
            with self.mistake():
                script.visits.delete_many({"day": {"$gte": day}})

    @quiet(minute=6, wait=10, stop=True)
    def desk_closes(self) -> None:
        """The ordinary work ends for the day."""

    @quiet(minute=7)
    def front_desk(self) -> None:
        """Visits are booked, moved and cancelled."""

    @accident("visits", minute=7.1, wait=60)
    def put_instead_of_patch(self) -> None:
        """A script sends PUT instead of PATCH, so 60 visits lose their room. The desk edits some of them later."""
        for _ in self.paced(range(60), 0.05):
            with self.mistake():
                found = self.one("visits", {"room": {"$exists": True}})
                self.call("PUT", f"/visits/{found['_id']}", {"status": found["status"], "day": found["day"]})
