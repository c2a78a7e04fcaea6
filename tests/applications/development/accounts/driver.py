"""Better Auth keeps the users, logins and organizations of a service."""

import random
from typing import Any

from bson import ObjectId

from recorder.application import Application, unique, words
from recorder.oplog import Document
from recorder.scenario import accident, intended, quiet
from recorder.traffic import Actions

PASSWORD = "recording"
CUSTOMER = {"role": "user", "banned": {"$ne": True}}


class Driver(Application):
    title = "Better Auth 1.3.34"
    rates = {"light": 0.4, "heavy": 40}
    clients = 6

    def install(self) -> None:
        self.db.user.create_index("email", unique=True)
        self.db.session.create_index("token", unique=True)
        self.db.account.create_index("userId")
        self.serve("node", "server.mjs")

        owner = self.sign_up()
        self.token = owner["token"]
        self.db.user.update_one({"_id": ObjectId(owner["user"]["id"])}, {"$set": {"role": "admin"}})
        for number in range(4):
            self.administer("organization/create", name=words(2), slug=f"company{number}")
        for _ in range(100):
            self.join()

    def actions(self) -> Actions:
        return {
            self.sign_in: 28,
            self.visit: 30,
            self.sign_out: 22,
            self.rename: 12,
            self.sign_up: 3,
            self.join: 2,
            self.promote: 2,
        }

    def api(self, path: str, token: str | None, **body: object) -> Any:
        headers = {"Origin": f"http://127.0.0.1:{self.port}"}
        if token:
            headers["Authorization"] = f"Bearer {token}"
        return self.call("POST", f"/api/auth/{path}", body, headers)

    def administer(self, path: str, **body: object) -> Any:
        return self.api(path, self.token, **body)

    def blunder(self, path: str, **body: object) -> None:
        # Any request can prolong the administrator's login, which is no part of the mistake.
        self.open_page(self.token)
        with self.mistake():
            self.administer(f"{path}?disableRefresh=true", **body)

    def open_page(self, token: str) -> None:
        self.call("GET", "/api/auth/get-session", headers={"Authorization": f"Bearer {token}"})

    def any_token(self) -> str:
        return self.one("session", {"token": {"$ne": self.token}})["token"]

    def sign_up(self) -> Document:
        return self.api("sign-up/email", None, name=words(2), email=f"{unique('u')}@mail.example", password=PASSWORD)

    def join(self) -> None:
        new = self.sign_up()
        company = self.one("organization")["_id"]
        invitation = self.administer(
            "organization/invite-member", email=new["user"]["email"], role="member", organizationId=company
        )
        self.api("organization/accept-invitation", new["token"], invitationId=invitation["id"])

    def sign_in(self) -> None:
        self.api("sign-in/email", None, email=self.one("user", CUSTOMER)["email"], password=PASSWORD)

    def visit(self) -> None:
        self.open_page(self.any_token())

    def sign_out(self) -> None:
        self.api("sign-out", self.any_token())

    def rename(self) -> None:
        self.api("update-user", self.any_token(), name=words(2))

    def promote(self) -> None:
        member = self.one("member", {"role": {"$ne": "owner"}})
        role = random.choice(["member", "admin"])
        self.administer(
            "organization/update-member-role",
            memberId=member["_id"],
            organizationId=member["organizationId"],
            role=role,
        )

    @quiet(minute=6, wait=5)
    def team_joins(self) -> None:
        """Fourteen people sign up and accept their invitations during a training."""
        for _ in self.paced(range(14), 1):
            self.join()

    @accident("organization", "member", "invitation", minute=15, wait=15)
    def organization_deleted(self) -> None:
        """The owner deletes the wrong organization. Better Auth removes one member and one invitation with it."""
        self.blunder("organization/delete", organizationId=self.one("organization", {"slug": "company0"})["_id"])

    @quiet(minute=24, wait=8)
    def spammers_banned(self) -> None:
        """Support bans three spammers, which ends their logins."""
        for user in self.paced(self.some(3, "user", CUSTOMER), 3):
            self.administer("admin/ban-user", userId=user["_id"], banReason="spam")

    @accident("user", "account", minute=33, wait=10)
    def test_users_imported(self) -> None:
        """A script for staging creates 60 test users in production, amid real sign-ups."""
        for number in self.paced(range(60), 0.15):
            self.blunder("admin/create-user", email=f"test{number}@mail.example", name="Test", password=PASSWORD)

    @intended(minute=42, wait=5)
    def invitations_purged(self) -> None:
        """A script deletes the accepted invitations for the first time."""
        self.connect().invitation.delete_many({"status": "accepted"})

    @accident("member", "organization", "migrations", minute=50, wait=20)
    def migration_merges_organizations(self) -> None:
        """A migration merges two wrong organizations in one transaction, and then records that it ran."""
        script = self.connect()
        kept, merged = (company["_id"] for company in self.some(2, "organization"))
        with self.mistake():
            with script.client.start_session() as session, session.start_transaction():
                script.member.update_many(
                    {"organizationId": merged}, {"$set": {"organizationId": kept}}, session=session
                )
                script.organization.delete_one({"_id": merged}, session=session)
            script.migrations.insert_one({"name": "merge-organizations"})

    @quiet(minute=60)
    def an_hour(self) -> None:
        """An hour of sign-ups, logins and edits of profiles."""

    @accident("user", "session", minute=60.5, wait=90)
    def customers_banned(self) -> None:
        """A faulty spam filter bans 45 customers through the API, which ends their logins."""
        for user in self.paced(self.some(45, "user", CUSTOMER), 0.6):
            self.blunder("admin/ban-user", userId=user["_id"], banReason="spam")

    @quiet(minute=1.5, load="heavy")
    def busy_morning(self) -> None:
        """Users log in and out at a high rate."""

    @accident("user", "account", "session", minute=1.6, wait=5, load="heavy")
    def active_users_removed(self) -> None:
        """A job for dormant accounts removes 50 active users through the API."""
        for user in self.paced(self.some(50, "user", CUSTOMER), 0.05):
            self.blunder("admin/remove-user", userId=user["_id"])

    @accident("account", minute=2, wait=5, stop=True, load="heavy")
    def one_password_for_all(self) -> None:
        """A shell command without a filter gives every account the same password hash."""
        with self.mistake():
            self.connect().account.update_many({}, {"$set": {"password": "0" * 64}})

    @quiet(minute=2.4, wait=5, stop=True, load="heavy")
    def traffic_ends(self) -> None:
        """Heavy traffic ends at once for a deployment."""

    @accident("user", minute=2.8, wait=10, load="heavy")
    def anonymised_in_production(self) -> None:
        """A script for staging overwrites the name and address of 150 users, while users edit their names."""
        script = self.connect()
        for number, user in enumerate(self.paced(self.some(150, "user", CUSTOMER), 0.02)):
            with self.mistake():
                script.user.update_one(
                    {"_id": user["_id"]}, {"$set": {"name": "Anonymous", "email": f"{number}@masked.example"}}
                )
