"""Clerks keep invoices in Django's admin site, and Celery sends reminders through its MongoDB broker."""

import random
import sys
from http.client import HTTPMessage
from urllib.parse import urlencode

from recorder.application import Application, words
from recorder.oplog import Document
from recorder.scenario import accident, quiet
from recorder.traffic import Actions

CSRF = "a" * 32
DJANGO = (sys.executable, "-m", "django")


class Driver(Application):
    title = "Django 5.2.20, django-mongodb-backend 5.2.4, Celery 5.7.0"
    rates = {"light": 0.6}
    background = frozenset({"messages", "messages.routing", "celery_taskmeta"})
    incidental = frozenset({"django_admin_log"})

    def install(self) -> None:
        self.environment["DJANGO_SETTINGS_MODULE"] = "settings"
        self.run(sys.executable, "install.py")
        self.spawn(
            sys.executable,
            "-m",
            "celery",
            "--quiet",
            "--app=ledger.tasks",
            "worker",
            "--pool=solo",
            "--hostname=worker",
            "--without-gossip",
            "--without-mingle",
            "--without-heartbeat",
        )
        self.serve(*DJANGO, "runserver", "--noreload", f"127.0.0.1:{self.port}")
        self.session = self.session_of("admin")
        self.remind()

    def actions(self) -> Actions:
        return {
            self.log_in: 25,
            self.bill: 15,
            self.correct: 15,
            self.pay: 15,
            self.remind: 20,
            self.edit_customer: 5,
            self.strike: 3,
        }

    def post(self, path: str, session: str, **form: object) -> HTTPMessage:
        headers = {
            "Content-Type": "application/x-www-form-urlencoded",
            "Cookie": f"csrftoken={CSRF}; {session}",
            "X-CSRFToken": CSRF,
        }
        answer, _ = self.request("POST", f"/admin/{path}/", urlencode(form, doseq=True), headers)
        if "Location" not in answer:
            raise RuntimeError(f"{path} rejected the form")
        return answer

    def session_of(self, user: str) -> str:
        cookies = self.post("login", "", username=user, password="recording").get_all("Set-Cookie", [])
        return next(cookie.split(";")[0] for cookie in cookies if cookie.startswith("sessionid"))

    def act(self, model: str, action: str, selected: list[Document]) -> None:
        self.post(model, self.session, action=action, _selected_action=[row["_id"] for row in selected], post="yes")

    def log_in(self) -> None:
        self.session_of(f"clerk{random.randrange(120)}")

    def bill(self) -> None:
        answer = self.post(
            "ledger/invoice/add", self.session, customer=self.one("ledger_customer")["_id"], status="open", _continue=1
        )
        invoice = answer["Location"].split("/")[-3]
        for _ in range(random.randint(1, 3)):
            self.post("ledger/line/add", self.session, invoice=invoice, text=words(2), cents=random.randint(100, 9999))

    def correct(self) -> None:
        line = self.one("ledger_line")
        self.post(
            f"ledger/line/{line['_id']}/change",
            self.session,
            invoice=line["invoice_id"],
            text=line["text"],
            cents=random.randint(100, 9999),
        )

    def pay(self) -> None:
        self.act("ledger/invoice", "mark_paid", self.some(1, "ledger_invoice", {"status": "open"}))

    def remind(self) -> None:
        self.act("ledger/invoice", "remind", self.some(1, "ledger_invoice"))

    def edit_customer(self) -> None:
        customer = self.one("ledger_customer")
        self.post(f"ledger/customer/{customer['_id']}/change", self.session, **customer | {"name": words(2)})

    def strike(self) -> None:
        self.act("ledger/line", "delete_selected", self.some(1, "ledger_line"))

    @accident("ledger_customer", "ledger_invoice", "ledger_line", minute=3, wait=10)
    def customers_deleted(self) -> None:
        """Four of 30 customers are deleted in the admin site, with their invoices and lines."""
        with self.mistake():
            self.act("ledger/customer", "delete_selected", self.some(4, "ledger_customer"))

    @quiet(minute=3.7, wait=15)
    def reminders_queued(self) -> None:
        """150 tasks pass through the broker."""
        self.act("ledger/invoice", "remind", self.some(150, "ledger_invoice"))

    @accident("auth_user", minute=4.4, wait=12, stop=True)
    def passwords_overwritten(self) -> None:
        """Amid logins, an action of the admin site overwrites the passwords of all clerks."""
        with self.mistake():
            self.act("auth/user", "lock", self.some(121, "auth_user"))

    @accident("ledger_line", "django_migrations", minute=5.1, wait=15)
    def migration_multiplies_amounts(self) -> None:
        """A migration multiplies all amounts by 100. Clerks go on correcting lines."""
        with self.mistake():
            self.run(*DJANGO, "migrate", "upkeep")

    @accident("ledger_invoice", minute=5.8, wait=10)
    def page_marked_paid(self) -> None:
        """A clerk marks 80 invoices as paid instead of one, amid real payments."""
        with self.mistake():
            self.act("ledger/invoice", "mark_paid", self.some(80, "ledger_invoice", {"status": "open"}))

    @accident("ledger_customer", minute=6.5, wait=10)
    def phones_overwritten(self) -> None:
        """A shell command without a filter gives all 30 customers one phone number."""
        with self.mistake():
            self.connect().ledger_customer.update_many({}, {"$set": {"phone": "555-0199"}})

    @quiet(minute=7.2)
    def office_work(self) -> None:
        """Clerks log in, bill and remind."""

    @quiet(minute=7.3, wait=5)
    def clerk_corrects_lines(self) -> None:
        """A clerk corrects 14 lines within a minute."""
        for _ in self.paced(range(14), 3):
            self.correct()
