"""Customers log in and order, while the staff edits prices and pages."""

import random

from recorder.application import Application, unique, words
from recorder.oplog import Document
from recorder.scenario import accident, quiet
from recorder.traffic import Actions


class Driver(Application):
    title = "Mongoose 8.24.15, Agenda 5.0.0, connect-mongo 5.1.0, migrate-mongo 11.0.0"
    rates = {"light": 1, "heavy": 15}
    background = frozenset({"agendaJobs", "receipts", "sessions"})

    def install(self) -> None:
        self.serve("node", "server.mjs")
        products = [
            {"name": words(2), "price": random.randint(100, 9999), "stock": 500, "category": words(1)}
            for _ in range(200)
        ]
        self.api("add", kind="Product", documents=products)
        self.api(
            "add",
            kind="Customer",
            documents=[{"email": f"{unique('c')}@mail.example", "address": words(3)} for _ in range(80)],
        )
        self.api("add", kind="Page", documents=[{"text": words(8)} for _ in range(60)])
        self.api("revise", pages=self.ids(60, "pages"), fields={"status": "published"})

        orders = [{"customer": customer, "price": 500, "status": "shipped"} for customer in self.ids(80, "customers")]
        self.api("add", kind="Order", documents=orders * 8)

    def actions(self) -> Actions:
        return {self.order: 30, self.log_in: 25, self.browse: 15, self.ship: 18, self.edit_price: 7, self.edit_page: 5}

    def api(self, route: str, **body: object) -> None:
        self.call("POST", f"/{route}", body)

    def ids(self, count: int, collection: str, query: Document | None = None) -> list[str]:
        return [str(document["_id"]) for document in self.some(count, collection, query)]

    def order(self) -> None:
        self.api("order", customer=self.one("customers")["_id"], product=self.one("products")["_id"])

    def log_in(self) -> None:
        self.api("login", customer=self.one("customers")["_id"])

    def browse(self) -> None:
        self.api("browse")

    def ship(self) -> None:
        self.api("edit", kind="Order", ids=self.ids(1, "orders", {"status": "paid"}), fields={"status": "shipped"})

    def edit_price(self) -> None:
        self.api("edit", kind="Product", ids=self.ids(1, "products"), fields={"price": random.randint(100, 9999)})

    def edit_page(self) -> None:
        self.api("revise", pages=self.ids(1, "pages"), fields={"text": words(8)})

    def import_prices(self) -> None:
        with self.mistake():
            self.api("prices", prices={product: random.randint(1, 99) for product in self.ids(150, "products")})

    def crawl_and_expire(self) -> None:
        for _ in range(180):
            self.browse()
        # The sessions last ten seconds, and the TTL monitor runs once a minute.
        self.sleep(72)

    @accident("products", minute=2, wait=8, stop=True)
    def wrong_prices_then_stop(self) -> None:
        """The shop imports 150 wrong prices amid orders and edits of prices, and is stopped three seconds later."""
        self.import_prices()
        self.sleep(3)

    @quiet(minute=2.6, wait=5)
    def account_erased(self) -> None:
        """A customer erases an account, with its orders."""
        self.api("erase", customer=self.one("customers")["_id"])

    @accident("pages", "versions", minute=3.2, wait=5, stop=True)
    def pages_unpublished(self) -> None:
        """One transaction unpublishes 60 pages, inserts their versions, and unmarks the older versions."""
        with self.mistake():
            self.api("revise", pages=self.ids(60, "pages"), fields={"status": "draft"})

    @accident("customers", "changelog", minute=3.8, wait=10)
    def migration_drops_addresses(self) -> None:
        """migrate-mongo removes all addresses, and records the migration."""
        with self.mistake():
            self.run("node", "node_modules/.bin/migrate-mongo", "up")

    @accident("pages", "versions", minute=4.4, wait=8)
    def pages_unpublished_then_edited(self) -> None:
        """One transaction unpublishes 60 pages. An editor then changes the text of one."""
        with self.mistake():
            self.api("revise", pages=self.ids(60, "pages"), fields={"status": "draft"})
        self.sleep(4)
        self.edit_page()

    @quiet(minute=5)
    def sessions_expire(self) -> None:
        """A crawler leaves 180 sessions, which the TTL index deletes on time."""
        self.crawl_and_expire()

    @accident("products", minute=6, wait=20)
    def wrong_category_after_expiry(self) -> None:
        """After 180 sessions have expired, the shop moves 30 products to a wrong category. Some are ordered later."""
        self.crawl_and_expire()
        with self.mistake():
            self.api("edit", kind="Product", ids=self.ids(30, "products"), fields={"category": "clearance"})

    @quiet(minute=1.5, load="heavy")
    def sale(self) -> None:
        """Orders, jobs and logins at a high rate."""

    @accident("products", minute=1.6, wait=12, load="heavy")
    def wrong_prices_amid_orders(self) -> None:
        """The shop imports 150 wrong prices, while orders and edits of prices go on."""
        self.import_prices()

    @accident("customers", "orders", minute=2, wait=8, load="heavy")
    def customers_erased(self) -> None:
        """A loop erases 15 wrong customers with their orders, each in a transaction."""
        for customer in self.paced(self.ids(15, "customers"), 0.3):
            with self.mistake():
                self.api("erase", customer=customer)

    @quiet(minute=2.4, wait=10, stop=True, load="heavy")
    def sale_ends(self) -> None:
        """Heavy traffic ends at once, and the jobs drain."""
