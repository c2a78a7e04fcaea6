"""Alerta collects the alerts and heartbeats of 40 hosts. Operators acknowledge and annotate them."""

import random
import sys

from recorder.application import Application, words
from recorder.oplog import Document
from recorder.scenario import accident, intended, quiet
from recorder.traffic import Actions

HOSTS = [f"{role}{number}" for role in ("web", "db", "cache", "mail") for number in range(10)]
EVENTS = ["DiskFull", "HighLoad", "SlowResponse", "LowMemory"]
SEVERITIES = ["warning", "minor", "major", "critical"]


class Driver(Application):
    title = "Alerta 9.1.0"
    rates = {"light": 0.3}
    # Alerta counts and times its requests in the database.
    incidental = frozenset({"metrics"})

    def install(self) -> None:
        self.serve(sys.executable, "serve.py")
        for host in HOSTS:
            self.call("POST", "/heartbeat", {"origin": host, "timeout": 3600})
            for event in random.sample(EVENTS, 3):
                self.send(host, event, random.choice(SEVERITIES))
        for number in range(12):
            self.call("POST", "/customer", {"match": f"team{number}.example", "customer": f"Team {number}"})
            self.annotate()
            self.plan_maintenance()

    def actions(self) -> Actions:
        return {
            self.repeat: 35,
            self.report: 20,
            self.beat: 30,
            self.acknowledge: 6,
            self.annotate: 3,
            self.keep_house: 5,
            self.plan_maintenance: 1,
        }

    def send(self, host: str, event: str, severity: str) -> None:
        environment = "Development" if host[-1] in "89" else "Production"
        alert = {"resource": host, "event": event, "severity": severity, "environment": environment, "origin": "probe"}
        details = {"service": [host[:-1]], "value": f"{random.randint(17, 19) * 5}%", "tags": ["pager", "linux"]}
        self.call("POST", "/alert", alert | details | {"attributes": {"region": "eu"}, "text": f"{event} on {host}"})

    def act(self, alert: Document, action: str) -> None:
        self.call("PUT", f"/alert/{alert['_id']}/action", {"action": action, "text": words(2)})

    def repeat(self) -> None:
        alert = self.one("alerts", {"status": {"$ne": "closed"}})
        self.send(alert["resource"], alert["event"], alert["severity"])

    def report(self) -> None:
        self.send(random.choice(HOSTS), random.choice(EVENTS), random.choice([*SEVERITIES, "normal"]))

    def beat(self) -> None:
        self.call("POST", "/heartbeat", {"origin": random.choice(HOSTS), "timeout": 3600})

    def acknowledge(self) -> None:
        self.act(self.one("alerts", {"status": "open"}), "ack")

    def annotate(self) -> None:
        self.call("PUT", f"/alert/{self.one('alerts')['_id']}/note", {"text": words(6)})

    def keep_house(self) -> None:
        self.call("GET", "/management/housekeeping")

    def plan_maintenance(self) -> None:
        self.call("POST", "/blackout", {"environment": "Production", "resource": f"switch{random.randrange(50)}"})

    @quiet(minute=8)
    def first_minutes(self) -> None:
        """Probes and operators work as usual, soon after the installation."""

    @accident("alerts", minute=14, wait=20)
    def wrong_tag_removed(self) -> None:
        """A client removes the tag for paging from production alerts instead of development ones."""
        for alert in self.paced(self.db.alerts.find({"environment": "Production"}), 0.01):
            with self.mistake():
                self.call("PUT", f"/alert/{alert['_id']}/untag", {"tags": ["pager"]})

    @quiet(minute=22, wait=5)
    def alert_storm(self) -> None:
        """A switch fails, and 25 hosts are reported as down and then as up."""
        for severity in self.paced(["critical", "normal"], 4):
            for host in self.paced(HOSTS[:25], 0.1):
                self.send(host, "NodeDown", severity)

    @accident("customers", minute=30, wait=8)
    def customers_deleted(self) -> None:
        """A synchronisation reads an incomplete list, and deletes 7 of 12 customers through the API."""
        for customer in self.paced(self.some(7, "customers"), 0.2):
            with self.mistake():
                self.call("DELETE", f"/customer/{customer['_id']}")

    @intended(minute=38, wait=5)
    def runbook_added(self) -> None:
        """The bulk API adds a runbook to all production alerts."""
        self.call("PUT", "/_bulk/alerts/attributes?environment=Production", {"attributes": {"runbook": "wiki/ops"}})

    @accident("notes", minute=45, wait=12)
    def notes_dropped(self) -> None:
        """Somebody drops the notes in a shell on the wrong server. An operator then writes a new one."""
        with self.mistake():
            self.connect().notes.drop()
        self.sleep(4)
        self.annotate()

    @quiet(minute=52, wait=3)
    def shift_begins(self) -> None:
        """An operator acknowledges twelve alerts, one after the other."""
        for alert in self.paced(self.some(12, "alerts", {"status": "open"}), 1.5):
            self.act(alert, "ack")

    @quiet(minute=60)
    def an_hour(self) -> None:
        """An hour of alerts, heartbeats and housekeeping."""

    @accident("alerts", minute=60.2, wait=10, stop=True)
    def wrong_environment_deleted(self) -> None:
        """A client deletes the alerts of production instead of development."""
        for alert in self.paced(self.db.alerts.find({"environment": "Production"}), 0.01):
            with self.mistake():
                self.call("DELETE", f"/alert/{alert['_id']}")

    @accident("alerts", minute=61.5, wait=40)
    def bot_closes_alerts(self) -> None:
        """A bot closes 40 open alerts, one request at a time, while probes go on reporting."""
        for _ in self.paced(range(40), 1):
            with self.mistake():
                self.act(self.one("alerts", {"status": "open"}), "close")
