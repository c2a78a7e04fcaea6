"""FIWARE's IoT Agent keeps a city's devices, the last measure of each, and the commands that wait for them."""

import json
import random
import socket
import time
from contextlib import closing
from http.client import HTTPConnection

from recorder.application import LOOPBACK, Application, unique, words
from recorder.oplog import Document
from recorder.scenario import accident, intended, quiet
from recorder.traffic import Actions

DEPARTMENTS = ["water", "parking", "waste", "lighting"]


def attribute(name: str, value: str) -> Document:
    return {"name": name, "type": "Text", "value": value}


class Driver(Application):
    title = "FIWARE IoT Agent library 4.14.0"
    rates = {"light": 0.5, "heavy": 30}

    def install(self) -> None:
        with socket.create_server((LOOPBACK, 0)) as free:
            self.device_port = free.getsockname()[1]
        self.environment["DEVICE_PORT"] = str(self.device_port)
        self.serve("node", "server.mjs")

        for department in DEPARTMENTS:
            group = {"apikey": department, "resource": "/iot/json", "entity_type": "Sensor", "storeLastMeasure": True}
            self.api("POST", "services", department, {"services": [group]})
            self.provision(department, 35)

    def actions(self) -> Actions:
        return {self.measure: 70, self.command: 11, self.poll: 12, self.relocate: 4, self.mount: 2, self.retire: 1}

    def api(self, method: str, path: str, department: str, body: object = None) -> None:
        self.call(method, f"/iot/{path}", body, {"Fiware-Service": "city", "Fiware-ServicePath": f"/{department}"})

    def manage(self, method: str, device: Document, body: object = None) -> None:
        self.api(method, f"devices/{device['id']}?apikey={device['apikey']}", device["subservice"][1:], body)

    def exchange(self, path: str, device: Document, **body: object) -> None:
        address = {field: device[field] for field in ("id", "apikey", "service", "subservice")}
        with closing(HTTPConnection(LOOPBACK, self.device_port, timeout=120)) as connection:
            connection.request("POST", path, json.dumps(address | body))
            response = connection.getresponse()
            if response.status >= 400:
                raise RuntimeError(f"{response.read()!r} for {path}")

    def devices(self, department: str) -> list[Document]:
        return list(self.db.devices.find({"subservice": f"/{department}"}))

    def provision(self, department: str, count: int) -> None:
        model = {
            "apikey": department,
            "entity_type": "Sensor",
            "attributes": [{"name": "level", "type": "Number"}],
            "storeLastMeasure": True,
        }
        devices = [
            model | {"device_id": unique("d"), "static_attributes": [attribute("street", words(2))]}
            for _ in range(count)
        ]
        self.api("POST", "devices", department, {"devices": devices})

    def measure(self) -> None:
        self.exchange("/measure", self.one("devices"), value=random.randrange(100))

    def command(self) -> None:
        self.exchange("/command", self.one("devices"), name="interval", value=random.choice([60, 300, 900]))

    def poll(self) -> None:
        for command in self.some(1, "commands"):
            for device in self.some(1, "devices", {"id": command["deviceId"]}):
                self.exchange("/poll", device)

    def relocate(self) -> None:
        self.manage("PUT", self.one("devices"), {"static_attributes": [attribute("street", words(2))]})

    def mount(self) -> None:
        self.provision(random.choice(DEPARTMENTS), 1)

    def retire(self) -> None:
        self.manage("DELETE", self.one("devices"))

    @accident("groups", "devices", minute=5, wait=45)
    def group_deleted_with_devices(self) -> None:
        """An operator deletes a group to create it again, with a copied request that also deletes its devices."""
        with self.mistake():
            self.api("DELETE", "services?resource=/iot/json&apikey=parking&device=true", "parking")
            # The agent deletes the devices after it has answered.
            while self.devices("parking"):
                time.sleep(0.5)

    @quiet(minute=10, wait=15)
    def gateway_reconnects(self) -> None:
        """A gateway comes back, and delivers a measure for each water meter at once."""
        for device in self.devices("water"):
            self.exchange("/measure", device, value=random.randrange(100))

    @accident("devices", minute=15, wait=75)
    def attributes_replaced(self) -> None:
        """A script adds an owner to a department's devices, but PUT replaces the list that held their streets."""
        for device in self.paced(self.devices("waste"), 0.3):
            with self.mistake():
                self.manage("PUT", device, {"static_attributes": [attribute("owner", "city")]})

    @quiet(minute=20, wait=10)
    def lamps_switched_on(self) -> None:
        """At dusk, every lamp gets a command and fetches it."""
        lamps = self.devices("lighting")
        for lamp in lamps:
            self.exchange("/command", lamp, name="switch", value="on")
        for lamp in self.paced(lamps, 0.5):
            self.exchange("/poll", lamp)

    @intended(minute=24, wait=15)
    def district_provisioned(self) -> None:
        """One request provisions the 80 meters of a new district."""
        self.provision("water", 80)

    @accident("groups", "devices", "commands", minute=28, wait=25, stop=True)
    def tests_run_in_production(self) -> None:
        """A test suite has the production address. It empties all collections, and inserts its three devices."""
        script = self.connect()
        self.command()
        with self.mistake():
            for collection in ("commands", "devices", "groups"):
                script[collection].delete_many({})
            script.devices.insert_many(
                {"id": f"test{number}", "apikey": "test", "service": "test", "subservice": "/test"}
                for number in range(3)
            )

    @quiet(minute=32)
    def half_an_hour(self) -> None:
        """Half an hour of measures, commands and maintenance."""

    @quiet(minute=2, load="heavy")
    def storm(self) -> None:
        """Devices report at a high rate."""

    @accident("devices", minute=2.2, wait=12, load="heavy")
    def wrong_list_retired(self) -> None:
        """A script retires 30 working devices from the wrong spreadsheet, amid ordinary retirements."""
        for _ in self.paced(range(30), 0.2):
            with self.mistake():
                self.retire()

    @accident("groups", "devices", minute=2.6, wait=15, load="heavy")
    def key_rotated_everywhere(self) -> None:
        """A script gives one group a new key, and then all devices instead of that group's."""
        script = self.connect()
        with self.mistake():
            script.groups.update_one({"apikey": "water"}, {"$set": {"apikey": "water2"}})
            script.devices.update_many({"service": "city"}, {"$set": {"apikey": "water2"}})
