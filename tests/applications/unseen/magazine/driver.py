"""The editors of a magazine keep articles, readers' letters and subscribers in Payload."""

import random
from typing import Any

from recorder.application import unique, words
from recorder.oplog import Document
from recorder.scenario import accident, intended, quiet
from recorder.traced import TracedApplication, slowly
from recorder.traffic import Actions, Jobs

ARTICLES = "articles"
VERSIONS = "_articles_versions"
LETTERS = "letters"
SUBSCRIBERS = "subscribers"
SECTIONS = "sections"
LOCKS = "payload-locked-documents"
PREFERENCES = "payload-preferences"
PASSWORD = "recording"


def among(documents: list[Document]) -> str:
    return "where[id][in]=" + ",".join(str(found["_id"]) for found in documents)


class Driver(TracedApplication):
    title = "Payload 3.90.2"
    rates = {"light": 4.3}
    clients = 5
    incidental = frozenset({LOCKS, PREFERENCES})

    def install(self) -> None:
        self.serve("node", "server.mjs")
        self.cron = self.connect()
        account = {"email": "chief@example.org", "password": PASSWORD}
        self.token = self.call("POST", "/api/users/first-register", account)["token"]
        for number in range(6):
            self.api("POST", "users", {"email": f"editor{number}@example.org", "password": PASSWORD, "name": words(2)})
            self.api("POST", SECTIONS, {"name": words(1)})
        for _ in range(130):
            created = self.write("published")
            self.api("PATCH", f"{ARTICLES}/{created['id']}?locale=de", {"title": words(2)})
        for _ in range(160):
            self.subscribe()
            self.send_letter()

    def actions(self) -> Actions:
        return {
            self.autosave: 18,
            self.publish: 5,
            self.write: 1,
            self.translate: 2,
            self.send_letter: 12,
            self.review_letter: 10,
            self.subscribe: 5,
            self.change_plan: 6,
            self.unsubscribe: 2,
            self.download_issue: 22,
            self.arrange_list: 16,
            self.log_in: 1,
        }

    def jobs(self) -> Jobs:
        return {self.clear_rejected: 45, self.renew: 30, self.prune_versions: 120}

    def api(self, method: str, route: str, body: object = None) -> Any:
        route += "&depth=0" if "?" in route else "?depth=0"
        return self.call(method, f"/api/{route}", body, {"Authorization": f"JWT {self.token}"})

    def insist(self, method: str, route: str, body: object = None) -> None:
        """A transaction fails if another writes one of its documents, and the editor tries again."""
        for _ in range(8):
            try:
                self.api(method, route, body)
                return
            except RuntimeError:
                self.sleep(0.5)
        self.api(method, route, body)

    def write(self, status: str = "draft") -> Document:
        links = {"section": self.one(SECTIONS)["_id"], "author": self.one("users")["_id"]}
        return self.api("POST", ARTICLES, links | {"title": words(2), "body": words(6), "_status": status})["doc"]

    def autosave(self) -> None:
        self.api("PATCH", f"{ARTICLES}/{self.one(ARTICLES)['_id']}?draft=true&autosave=true", {"body": words(6)})

    def publish(self) -> None:
        self.api("PATCH", f"{ARTICLES}/{self.one(ARTICLES)['_id']}", {"_status": "published"})

    def translate(self) -> None:
        self.api("PATCH", f"{ARTICLES}/{self.one(ARTICLES)['_id']}?locale=de", {"title": words(2)})

    def send_letter(self) -> None:
        self.api("POST", LETTERS, {"text": words(4), "state": "new", "article": self.one(ARTICLES)["_id"]})

    def review_letter(self) -> None:
        state = random.choice(["printed", "printed", "rejected"])
        self.api("PATCH", f"{LETTERS}/{self.one(LETTERS, {'state': 'new'})['_id']}", {"state": state})

    def subscribe(self) -> None:
        plan = random.choice(["trial", "digital", "print"])
        self.api("POST", SUBSCRIBERS, {"email": f"{unique('r')}@example.org", "plan": plan, "issues": 12})

    def change_plan(self) -> None:
        plan = random.choice(["digital", "print"])
        self.api("PATCH", f"{SUBSCRIBERS}/{self.one(SUBSCRIBERS)['_id']}", {"plan": plan})

    def unsubscribe(self) -> None:
        self.api("DELETE", f"{SUBSCRIBERS}/{self.one(SUBSCRIBERS)['_id']}")

    def download_issue(self) -> None:
        found = self.one(SUBSCRIBERS)
        self.api("PATCH", f"{SUBSCRIBERS}/{found['_id']}", {"issues": found["issues"] - 1})

    def arrange_list(self) -> None:
        listed = random.choice([ARTICLES, LETTERS, SUBSCRIBERS])
        value = {"limit": random.choice([10, 25, 50]), "sort": random.choice(["createdAt", "-updatedAt"])}
        self.api("POST", f"{PREFERENCES}/collection-{listed}", {"value": value})

    def log_in(self) -> None:
        account = {"email": f"editor{random.randrange(6)}@example.org", "password": PASSWORD}
        self.call("POST", "/api/users/login", account)

    def clear_rejected(self) -> None:
        self.api("DELETE", f"{LETTERS}?where[state][equals]=rejected")

    def renew(self) -> None:
        due = self.db[SUBSCRIBERS].find().sort("issues").limit(random.randint(3, 9))
        self.cron[SUBSCRIBERS].update_many({"_id": {"$in": [found["_id"] for found in due]}}, {"$inc": {"issues": 12}})

    def prune_versions(self) -> None:
        oldest = self.db[VERSIONS].find({"latest": {"$ne": True}}).sort("updatedAt").limit(random.randint(8, 20))
        self.cron[VERSIONS].delete_many({"_id": {"$in": [found["_id"] for found in oldest]}})

    @quiet(minute=5.5)
    def editorial_day(self) -> None:
        """Editors write, readers send letters, and subscriptions are renewed."""

    @accident(LETTERS, minute=6, wait=12)
    def all_pages_selected(self) -> None:
        """An editor means to delete one page of printed letters, but selects them all. It is one transaction."""
        with self.mistake():
            self.insist("DELETE", f"{LETTERS}?where[state][equals]=printed")

    @quiet(minute=6.5, wait=8)
    def issue_published(self) -> None:
        """The chief editor publishes the eight articles of an issue at once."""
        self.insist("PATCH", f"{ARTICLES}?{among(self.some(8, ARTICLES))}", {"_status": "published"})

    @accident(SUBSCRIBERS, minute=7, wait=12, backup=14)
    def renewal_for_everybody(self) -> None:
        """An operator repeats a failed renewal in the shell without its filter, and everybody gets twelve issues."""
        with self.mistake():
            self.connect()[SUBSCRIBERS].update_many(slowly({}, 15), {"$inc": {"issues": 12}})

    @intended(minute=7.5, wait=8)
    def trials_ended(self) -> None:
        """The trial plan ends, and its subscribers move to the digital one."""
        self.insist("PATCH", f"{SUBSCRIBERS}?where[plan][equals]=trial", {"plan": "digital"})

    @accident(ARTICLES, VERSIONS, minute=8, wait=18)
    def wrong_section_unpublished(self) -> None:
        """An editor unpublishes all articles of the wrong section, in one bulk edit."""
        section = self.one(ARTICLES)["section"]
        with self.mistake():
            self.insist("PATCH", f"{ARTICLES}?where[section][equals]={section}", {"_status": "draft"})

    @quiet(minute=8.5, wait=8, backup=12)
    def letters_reviewed(self) -> None:
        """Just after the backup began, an editor works through fifteen letters."""
        for letter in self.paced(self.some(15, LETTERS, {"state": "new"}), 0.6):
            self.insist("PATCH", f"{LETTERS}/{letter['_id']}", {"state": random.choice(["printed", "rejected"])})

    @accident(VERSIONS, minute=9, wait=20)
    def drafts_pruned(self) -> None:
        """To save space, an operator deletes all autosaved versions, among them the only copy of each draft."""
        with self.mistake():
            self.connect()[VERSIONS].delete_many({"autosave": True})

    @quiet(minute=9.5, wait=10)
    def company_subscribes(self) -> None:
        """A company subscribes for eighteen employees."""
        for _ in self.paced(range(18), 0.1):
            self.subscribe()

    @accident(ARTICLES, LETTERS, VERSIONS, minute=10, wait=20)
    def authors_work_erased(self) -> None:
        """A script should erase a former editor's drafts, but erases all her articles and their letters at once."""
        script = self.connect()
        articles = {"$in": script[ARTICLES].distinct("_id", {"author": self.one(ARTICLES)["author"]})}

        def erase(session: Any) -> None:
            for collection, field in [(LETTERS, "article"), (VERSIONS, "parent"), (ARTICLES, "_id")]:
                script[collection].delete_many({field: articles}, session=session)

        with self.mistake(), script.client.start_session() as session:
            session.with_transaction(erase)

    @accident(LETTERS, minute=11, wait=20, backup=52)
    def mailbox_imported_again(self) -> None:
        """The mail importer loses its position, and files 60 old letters again."""
        with self.mistake():
            for letter in self.paced(self.some(60, LETTERS), 0.1):
                self.insist("POST", LETTERS, {"text": letter["text"], "state": "new", "article": letter["article"]})

    @quiet(minute=11.5, wait=12)
    def articles_withdrawn(self) -> None:
        """An editor deletes three outdated articles, with their versions."""
        self.insist("DELETE", f"{ARTICLES}?{among(self.some(3, ARTICLES))}")

    @accident(SUBSCRIBERS, minute=12, wait=25)
    def addresses_anonymized(self) -> None:
        """The script that anonymizes a copy for tests runs against the live database."""
        script = self.connect()
        with self.mistake():
            for number, found in enumerate(self.paced(script[SUBSCRIBERS].find(), 0.03)):
                change = {"$set": {"email": f"reader{number}@example.invalid"}}
                script[SUBSCRIBERS].update_one({"_id": found["_id"]}, change)

    @quiet(minute=13)
    def before_the_deadline(self) -> None:
        """Drafts are saved and published, and old versions are pruned."""

    @accident(ARTICLES, VERSIONS, minute=13.1, wait=50)
    def translations_in_wrong_locale(self) -> None:
        """A translation service omits the locale, so German titles replace 50 English ones, a transaction for each."""
        with self.mistake():
            for found in self.paced(self.some(50, ARTICLES, {"title.de": {"$exists": True}}), 0.6):
                self.insist("PATCH", f"{ARTICLES}/{found['_id']}", {"title": found["title"]["de"]})
