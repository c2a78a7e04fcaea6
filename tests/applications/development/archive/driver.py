"""Girder keeps the scans of four studies. Researchers log in, add items and review them."""

import json
import random
import sys
from base64 import b64encode
from typing import Any
from urllib.parse import urlencode

from recorder.application import Application, unique, words
from recorder.oplog import Document
from recorder.scenario import accident, intended, quiet
from recorder.traffic import Actions

PASSWORD = "recording"
IN_STUDY = {"baseParentType": "collection"}


class Driver(Application):
    title = "Girder 3.2.18"
    rates = {"light": 0.25}
    token = ""

    def install(self) -> None:
        self.environment["GIRDER_MONGO_URI"] = self.uri
        self.serve(sys.executable, "serve.py")
        self.token = self.register()["authToken"]["token"]

        group = self.api("POST", "group", name="Reviewers")
        for _ in range(16):
            self.api("POST", f"group/{group['_id']}/invitation", userId=self.register()["_id"], force=True, quiet=True)

        access = json.dumps({"users": [], "groups": [{"id": group["_id"], "level": 1}]})
        for number in range(4):
            study = self.api("POST", "collection", name=f"Study {number}", public=False)
            self.api("PUT", f"collection/{study['_id']}/access", access=access)
            for subject in range(6):
                folder = self.api("POST", "folder", parentType="collection", parentId=study["_id"], name=f"S{subject}")
                for _ in range(4):
                    self.add_to(folder)

    def actions(self) -> Actions:
        return {
            self.log_in: 15,
            self.add: 18,
            self.review: 40,
            self.describe: 15,
            self.discard: 4,
            self.move: 3,
            self.register: 1,
        }

    def api(self, method: str, path: str, body: object = None, **query: object) -> Any:
        return self.call(method, f"/api/v1/{path}?{urlencode(query)}", body, {"Girder-Token": self.token})

    def register(self) -> Document:
        login = unique("user")
        names = {"firstName": words(1), "lastName": words(1)}
        return self.api("POST", "user", login=login, email=f"{login}@lab.example", password=PASSWORD, **names)

    def log_in(self) -> None:
        basic = b64encode(f"{self.one('user')['login']}:{PASSWORD}".encode()).decode()
        self.call("GET", "/api/v1/user/authentication", headers={"Authorization": f"Basic {basic}"})

    def add_to(self, folder: Document) -> None:
        meta = json.dumps({"modality": random.choice(["CT", "MR"]), "thickness": random.randint(1, 5)})
        item = self.api("POST", "item", folderId=folder["_id"], name=unique("scan"), metadata=meta)
        # Girder only stores the address of a linked file.
        link = {"linkUrl": f"https://lab.example/{item['name']}", "size": random.randint(1, 99) * 1024}
        self.api("POST", "file", parentType="item", parentId=item["_id"], name="scan.nii", **link)

    def add(self) -> None:
        self.add_to(self.one("folder", IN_STUDY))

    def review(self) -> None:
        self.api("PUT", f"item/{self.one('item')['_id']}/metadata", {"quality": random.randint(1, 9)})

    def describe(self) -> None:
        self.api("PUT", f"item/{self.one('item')['_id']}", description=words(5))

    def discard(self) -> None:
        self.api("DELETE", f"item/{self.one('item')['_id']}")

    def move(self) -> None:
        self.api("PUT", f"item/{self.one('item')['_id']}", folderId=self.one("folder", IN_STUDY)["_id"])

    @accident("collection", "folder", minute=7, wait=10)
    def studies_made_public(self) -> None:
        """An administrator replaces the access lists of two studies recursively, and makes them public."""
        for study in self.paced(self.some(2, "collection"), 4):
            with self.mistake():
                access = json.dumps({"users": [], "groups": []})
                self.api("PUT", f"collection/{study['_id']}/access", access=access, public=True, recurse=True)

    @quiet(minute=13, wait=5)
    def scans_uploaded(self) -> None:
        """A researcher adds the 18 scans of one visit."""
        folder = self.one("folder", IN_STUDY)
        for _ in self.paced(range(18), 0.4):
            self.add_to(folder)

    @accident("group", "user", "collection", "folder", minute=20, wait=15)
    def group_deleted(self) -> None:
        """The group of reviewers is deleted, which removes it from users and access lists."""
        with self.mistake():
            self.api("DELETE", f"group/{self.one('group')['_id']}")

    @quiet(minute=27, wait=5)
    def researcher_leaves(self) -> None:
        """The account of a researcher who left is deleted, with its folders and logins."""
        self.api("DELETE", f"user/{self.one('user', {'admin': False})['_id']}")

    @accident("item", "folder", "collection", minute=34, wait=10, stop=True)
    def items_moved(self) -> None:
        """A forgotten selection of 35 items is moved into one folder."""
        with self.mistake():
            items = json.dumps({"item": [str(item["_id"]) for item in self.some(35, "item")]})
            self.api(
                "PUT",
                "resource/move",
                resources=items,
                parentType="folder",
                parentId=self.one("folder", IN_STUDY)["_id"],
            )

    @intended(minute=40, wait=5)
    def licence_added(self) -> None:
        """A script adds a licence to all items."""
        self.connect().item.update_many({}, {"$set": {"meta.licence": "CC-BY"}})

    @accident("item", minute=46, wait=25)
    def migration_replaces_metadata(self) -> None:
        """A migration sets the whole metadata of all CT scans instead of one key. Reviews go on."""
        with self.mistake():
            self.connect().item.update_many({"meta.modality": "CT"}, {"$set": {"meta": {"schema": 2}}})

    @quiet(minute=53, wait=3)
    def review_session(self) -> None:
        """A reviewer grades 15 scans in a row."""
        for _ in self.paced(range(15), 1.3):
            self.review()

    @quiet(minute=60)
    def an_hour(self) -> None:
        """An hour of logins, uploads and reviews."""

    @accident("collection", "folder", "item", "file", minute=60.2, wait=15)
    def study_deleted(self) -> None:
        """The wrong study is deleted, with its folders, items and files."""
        with self.mistake():
            self.api("DELETE", f"collection/{self.one('collection')['_id']}")

    @accident("item", minute=61.5, wait=60)
    def wrong_unit(self) -> None:
        """A notebook multiplies the thickness of 70 scans by 1000, one request at a time. Reviews go on."""
        for _ in self.paced(range(70), 0.5):
            with self.mistake():
                item = self.one("item", {"meta.thickness": {"$lt": 1000}})
                self.api("PUT", f"item/{item['_id']}/metadata", {"thickness": item["meta"]["thickness"] * 1000})
