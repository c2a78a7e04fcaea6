"""Parse Server is the backend of a mobile app in which people share recipes."""

import random
from datetime import UTC, datetime
from typing import Any

from recorder.application import WORDS, unique, words
from recorder.oplog import Document
from recorder.scenario import accident, intended, quiet
from recorder.traced import TracedApplication, slowly
from recorder.traffic import Actions, Jobs

USERS = "_User"
SESSIONS = "_Session"
DEVICES = "_Installation"
SCHEMAS = "_SCHEMA"
RECIPES = "Recipe"
COMMENTS = "Comment"
FANS = "_Join:fans:Recipe"
MASTER = {"X-Parse-Master-Key": "recording"}
PASSWORD = "recording"


def pointer(kind: str, found: Document) -> Document:
    return {"__type": "Pointer", "className": kind, "objectId": found["_id"]}


def increment(amount: int) -> Document:
    return {"__op": "Increment", "amount": amount}


def recipe(author: Document) -> Document:
    return {
        "title": words(2),
        "author": pointer(USERS, author),
        "minutes": random.randint(2, 18) * 5,
        "tags": random.sample(WORDS, 2),
        "notes": words(4),
        "likes": 0,
        "views": 0,
        "ACL": {"*": {"read": True}, author["_id"]: {"read": True, "write": True}},
    }


def path(kind: str, found: Document) -> str:
    return f"/classes/{kind}/{found['_id']}"


class Driver(TracedApplication):
    title = "Parse Server 9.10.0"
    rates = {"light": 2.7}

    def install(self) -> None:
        self.serve("node", "server.mjs")
        self.cron = self.connect()
        for _ in range(90):
            self.sign_up()
        for _ in range(240):
            self.publish()
        for _ in range(260):
            self.comment()
            self.like()
        self.notify()
        self.rank()

    def actions(self) -> Actions:
        return {
            self.view: 30,
            self.like: 12,
            self.unlike: 3,
            self.comment: 12,
            self.delete_comment: 3,
            self.publish: 4,
            self.edit: 8,
            self.open_app: 14,
            self.edit_profile: 4,
            self.log_in: 4,
            self.sign_up: 1,
            self.notify: 1,
            self.withdraw: 1,
        }

    def jobs(self) -> Jobs:
        return {self.rank: 60, self.expire_sessions: 40, self.moderate: 25}

    def api(self, method: str, route: str, body: object = None, headers: dict[str, str] = MASTER) -> Any:
        return self.call(method, f"/parse{route}", body, {"X-Parse-Application-Id": "recipes"} | headers)

    def batch(self, requests: list[tuple[str, str, Document]]) -> None:
        listed = [{"method": method, "path": f"/parse{route}", "body": body} for method, route, body in requests]
        self.api("POST", "/batch", {"requests": listed})

    def sign_up(self) -> None:
        name = unique("u")
        user = {"username": name, "password": PASSWORD, "email": f"{name}@example.org", "bio": words(3)}
        created = self.api("POST", "/users", user | {"plan": random.choice(["free", "free", "plus"])}, {})
        device = {
            "deviceType": "ios",
            "installationId": unique("i"),
            "deviceToken": unique("t"),
            "channels": random.sample(WORDS, 2),
            "badge": 0,
            "user": pointer(USERS, {"_id": created["objectId"]}),
        }
        self.api("POST", "/installations", device, {})

    def log_in(self) -> None:
        self.api("POST", "/login", {"username": self.one(USERS)["username"], "password": PASSWORD}, {})

    def open_app(self) -> None:
        self.api("PUT", f"/installations/{self.one(DEVICES)['_id']}", {"badge": 0})

    def edit_profile(self) -> None:
        self.api("PUT", f"/users/{self.one(USERS)['_id']}", {"bio": words(3)})

    def publish(self) -> None:
        self.api("POST", f"/classes/{RECIPES}", recipe(self.one(USERS)))

    def edit(self) -> None:
        change = random.choice([{"notes": words(4)}, {"title": words(2)}, {"tags": random.sample(WORDS, 2)}])
        self.api("PUT", path(RECIPES, self.one(RECIPES)), change)

    def view(self) -> None:
        self.api("PUT", path(RECIPES, self.one(RECIPES)), {"views": increment(1)})

    def like(self) -> None:
        fans = {"__op": "AddRelation", "objects": [pointer(USERS, self.one(USERS))]}
        self.api("PUT", path(RECIPES, self.one(RECIPES)), {"fans": fans, "likes": increment(1)})

    def unlike(self) -> None:
        link = self.one(FANS)
        fans = {"__op": "RemoveRelation", "objects": [pointer(USERS, {"_id": link["relatedId"]})]}
        self.api("PUT", path(RECIPES, {"_id": link["owningId"]}), {"fans": fans, "likes": increment(-1)})

    def comment(self) -> None:
        about = {"recipe": pointer(RECIPES, self.one(RECIPES)), "author": pointer(USERS, self.one(USERS))}
        self.api("POST", f"/classes/{COMMENTS}", about | {"text": words(4), "state": "new"})

    def delete_comment(self) -> None:
        self.api("DELETE", path(COMMENTS, self.one(COMMENTS)))

    def withdraw(self) -> None:
        found = self.one(RECIPES)
        comments = self.db[COMMENTS].find({"_p_recipe": f"{RECIPES}${found['_id']}"})
        self.batch([("DELETE", path(COMMENTS, one), {}) for one in comments] + [("DELETE", path(RECIPES, found), {})])

    def notify(self) -> None:
        self.api("POST", "/push", {"channels": [words(1)], "data": {"alert": words(3), "badge": "Increment"}})

    def rank(self) -> None:
        chosen = self.some(8, RECIPES, {"featured": {"$ne": True}})
        former = self.db[RECIPES].find({"featured": True})
        changes = [(found, False) for found in former] + [(found, True) for found in chosen]
        self.batch([("PUT", path(RECIPES, found), {"featured": value}) for found, value in changes])

    def expire_sessions(self) -> None:
        oldest = self.db[SESSIONS].find().sort("_created_at").limit(random.randint(2, 7))
        self.cron[SESSIONS].delete_many({"_id": {"$in": [found["_id"] for found in oldest]}})

    def moderate(self) -> None:
        self.cron[COMMENTS].delete_many({"state": "new", "text": {"$regex": "^(kelp|marsh)"}})
        self.cron[COMMENTS].update_many({"state": "new"}, {"$set": {"state": "approved"}})

    @quiet(minute=5.5, backup=45)
    def breakfast(self) -> None:
        """The backup has just begun, and people read and like recipes."""

    @accident(RECIPES, SCHEMAS, minute=6, wait=12)
    def column_deleted(self) -> None:
        """In the dashboard, a developer deletes the column notes of the live app instead of the test app."""
        with self.mistake():
            self.api("PUT", f"/schemas/{RECIPES}", {"fields": {"notes": {"__op": "Delete"}}})

    @quiet(minute=6.5, wait=8)
    def newsletter(self) -> None:
        """The weekly notification goes to three channels, and raises their badges."""
        self.api("POST", "/push", {"channels": WORDS[:3], "data": {"alert": words(3), "badge": "Increment"}})

    @accident(COMMENTS, minute=7, wait=10, backup=8)
    def class_purged(self) -> None:
        """A moderator means to delete the filtered comments, but chooses "Delete all rows"."""
        with self.mistake():
            self.api("DELETE", f"/purge/{COMMENTS}")

    @intended(minute=7.5, wait=8)
    def servings_added(self) -> None:
        """A migration gives every recipe its number of servings, in batches of 50."""
        self.api("PUT", f"/schemas/{RECIPES}", {"fields": {"servings": {"type": "Number"}}})
        requests = [("PUT", path(RECIPES, found), {"servings": 4}) for found in self.db[RECIPES].find()]
        for start in range(0, len(requests), 50):
            self.batch(requests[start : start + 50])

    @accident(USERS, minute=8, wait=18)
    def subscribers_downgraded(self) -> None:
        """The billing script gets an empty list of payers, and sets every subscriber to the free plan."""
        with self.mistake():
            change = {"$set": {"plan": "free", "_updated_at": datetime.now(UTC)}}
            self.connect()[USERS].update_many(slowly({"plan": "plus"}, 80), change)

    @quiet(minute=8.5, wait=8)
    def recipe_goes_round(self) -> None:
        """A shared link brings one recipe 40 views within seconds."""
        found = self.one(RECIPES)
        for _ in self.paced(range(40), 0.2):
            self.api("PUT", path(RECIPES, found), {"views": increment(1)})

    @accident(RECIPES, minute=9, wait=15)
    def access_lists_replaced(self) -> None:
        """A script to let moderators edit 100 recipes replaces their access lists, in saveAll batches of 20."""
        access = {"ACL": {"role:moderators": {"read": True, "write": True}}}
        chosen = self.some(100, RECIPES)
        with self.mistake():
            for start in self.paced(range(0, 100, 20), 1):
                self.batch([("PUT", path(RECIPES, found), access) for found in chosen[start : start + 20]])

    @quiet(minute=9.5, wait=10)
    def cookbook_imported(self) -> None:
        """An author imports twelve recipes."""
        author = self.one(USERS)
        self.batch([("POST", f"/classes/{RECIPES}", recipe(author)) for _ in range(12)])

    @accident(COMMENTS, minute=10, wait=20)
    def spam_pattern_too_wide(self) -> None:
        """An operator tries a new spam pattern in the shell. It matches every comment with "oak" or "pine"."""
        with self.mistake():
            self.connect()[COMMENTS].delete_many(slowly({"text": {"$regex": "oak|pine"}}, 25))

    @accident(DEVICES, minute=10.6, wait=15, backup=30)
    def channels_overwritten(self) -> None:
        """A campaign sets the channels of all devices instead of adding one, a request at a time."""
        with self.mistake():
            for device in self.paced(self.db[DEVICES].find(), 0.1):
                self.api("PUT", f"/installations/{device['_id']}", {"channels": ["winter"]})

    @quiet(minute=11.2, wait=15)
    def spammer_removed(self) -> None:
        """A moderator deletes one user with their comments and sessions."""
        author = self.one(COMMENTS)["_p_author"]
        comments = [("DELETE", path(COMMENTS, found), {}) for found in self.db[COMMENTS].find({"_p_author": author})]
        self.batch([*comments, ("DELETE", f"/users/{author.split('$')[1]}", {})])
        self.cron[SESSIONS].delete_many({"_p_user": author})

    @accident(FANS, RECIPES, minute=11.7, wait=35)
    def orphans_misjudged(self) -> None:
        """A script compares ids with pointers, takes the likes of 45 recipes for orphans, and resets their counts."""
        script = self.connect()
        with self.mistake():
            for owner in self.paced(script[FANS].distinct("owningId")[:45], 0.15):
                script[FANS].delete_many({"owningId": owner})
                script[RECIPES].update_one({"_id": owner}, {"$set": {"likes": 0}})

    @quiet(minute=13)
    def dinner(self) -> None:
        """People cook, comment and get notifications."""

    @accident(USERS, minute=13.1, wait=70)
    def active_users_deleted(self) -> None:
        """A task for abandoned accounts reads a field that nobody has, and deletes 30 users before it is stopped."""
        with self.mistake():
            for user in self.paced(self.some(30, USERS, {"lastSeen": None}), 1):
                self.api("DELETE", f"/users/{user['_id']}")
