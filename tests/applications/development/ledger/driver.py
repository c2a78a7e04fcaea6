"""Medici keeps the customers' wallets of a marketplace, in double entries."""

import random

from recorder.application import Application, unique
from recorder.oplog import Document
from recorder.scenario import accident, intended, quiet
from recorder.traffic import Actions

JOURNALS = "medici_journals"
LINES = "medici_transactions"
LOCKS = "medici_locks"
WALLETS = [f"Wallets:customer{number}" for number in range(60)]
PURCHASE = {"memo": "Purchase", "voided": {"$ne": True}}


def entry(memo: str, debit: str, credit: str, amount: int) -> Document:
    return {"memo": memo, "debit": debit, "credit": credit, "amount": amount, "meta": {"reference": unique("r")}}


def deposit(wallet: str) -> Document:
    return entry("Deposit", "Assets:Bank", wallet, random.randint(5, 40) * 1000)


class Driver(Application):
    title = "Medici 7.4.0"
    rates = {"light": 0.25, "heavy": 18}
    background = frozenset({"medici_balances"})

    def install(self) -> None:
        self.serve("node", "server.mjs")
        for wallet in WALLETS:
            self.call("POST", "/entry", deposit(wallet))
        for _ in range(60):
            self.buy()

    def actions(self) -> Actions:
        return {self.buy: 40, self.top_up: 18, self.transfer: 10, self.show_balance: 28, self.refund: 4}

    def post(self, *entries: Document) -> None:
        self.call("POST", "/transaction", entries)

    def void(self, journal: Document, reason: str) -> None:
        self.call("POST", "/void", {"journal": journal["_id"], "reason": reason})

    def buy(self) -> None:
        self.post(
            entry("Purchase", random.choice(WALLETS), f"Sellers:shop{random.randrange(8)}", random.randint(1, 40) * 50)
        )

    def top_up(self) -> None:
        self.call("POST", "/entry", deposit(random.choice(WALLETS)))

    def transfer(self) -> None:
        sender, receiver = random.sample(WALLETS, 2)
        self.post(entry("Transfer", sender, receiver, 500))

    def show_balance(self) -> None:
        self.call("POST", "/balance", {"account": random.choice(WALLETS)})

    def refund(self) -> None:
        self.void(self.one(JOURNALS, PURCHASE), "Refund")

    @accident(JOURNALS, LINES, LOCKS, minute=7, wait=25)
    def fee_in_wrong_unit(self) -> None:
        """The monthly job charges 60 wallets a hundred times the fee, in one transaction."""
        with self.mistake():
            self.post(*(entry("Monthly fee", wallet, "Income:Fees", 19900) for wallet in WALLETS))

    @quiet(minute=13, wait=10)
    def statements_printed(self) -> None:
        """A report reads the balance of every wallet, which fills Medici's cache."""
        for wallet in WALLETS:
            self.call("POST", "/balance", {"account": wallet})

    @accident(JOURNALS, LINES, minute=20, wait=40)
    def bank_file_replayed(self) -> None:
        """An operator imports an old bank file again, which books 35 deposits twice amid real ones."""
        for line in self.paced(self.some(35, LINES, {"memo": "Deposit", "credit": {"$gt": 0}}), 0.2):
            with self.mistake():
                self.call(
                    "POST", "/entry", deposit(line["accounts"]) | {"amount": line["credit"], "meta": line["meta"]}
                )

    @quiet(minute=27, wait=15)
    def refunds_approved(self) -> None:
        """Support approves five refunds in a row."""
        for _ in self.paced(range(5), 4):
            self.refund()

    @accident(LINES, minute=34, wait=30, stop=True)
    def amounts_converted_again(self) -> None:
        """A deployment repeats the migration from euros to cents, and the operator stops the service."""
        with self.mistake():
            self.connect()[LINES].update_many({}, {"$mul": {"credit": 100, "debit": 100}})

    @intended(minute=41, wait=15)
    def currency_added(self) -> None:
        """A migration adds the currency to every line."""
        self.connect()[LINES].update_many({}, {"$set": {"meta.currency": "EUR"}})

    @accident(JOURNALS, LINES, LOCKS, minute=48, wait=60)
    def wrong_customer_erased(self) -> None:
        """A script erases the journals, lines and lock of the wrong customer, in one transaction."""
        script = self.connect()
        wallet = self.one(LOCKS)["account"]
        with self.mistake(), script.client.start_session() as session, session.start_transaction():
            journals = {"$in": script[LINES].distinct("_journal", {"accounts": wallet}, session=session)}
            script[LINES].delete_many({"_journal": journals}, session=session)
            script[JOURNALS].delete_many({"_id": journals}, session=session)
            script[LOCKS].delete_one({"account": wallet}, session=session)

    @quiet(minute=56.5)
    def an_hour(self) -> None:
        """An hour of purchases, deposits and refunds, in which cached balances expire."""

    @accident(JOURNALS, LINES, minute=57, wait=30)
    def wrong_seller_refunded(self) -> None:
        """Support voids all sales of the wrong seller, with one transaction for each."""
        sales = self.db[LINES].distinct("_journal", {"accounts": "Sellers:shop3"})
        while remaining := self.some(1, JOURNALS, PURCHASE | {"_id": {"$in": sales}}):
            with self.mistake():
                self.void(remaining[0], "Seller closed")
            self.sleep(0.2)

    @accident(LINES, minute=57.5, wait=20)
    def metadata_replaced(self) -> None:
        """A shell command sets all of meta instead of one field in it, so deposits lose their bank references."""
        with self.mistake():
            self.connect()[LINES].update_many({"memo": "Deposit"}, {"$set": {"meta": {"reconciled": True}}})

    @quiet(minute=1.5, load="heavy")
    def sale_day(self) -> None:
        """Customers buy at a high rate."""

    @accident(JOURNALS, LINES, minute=1.7, wait=10, load="heavy")
    def bonus_for_everybody(self) -> None:
        """A campaign pays its bonus to all 60 wallets instead of the new ones, with one transaction for each."""
        for wallet in WALLETS:
            with self.mistake():
                self.post(entry("Welcome bonus", "Expenses:Marketing", wallet, 2500))

    @accident(LINES, minute=2.1, wait=12, load="heavy")
    def sellers_merged(self) -> None:
        """A script to rename one seller's account has a loose pattern, and moves three sellers' lines to it."""
        renamed = {"accounts": "Sellers:north", "account_path.1": "north"}
        with self.mistake():
            self.connect()[LINES].update_many({"accounts": {"$regex": "shop[123]"}}, {"$set": renamed})

    @quiet(minute=2.4, wait=20, stop=True, load="heavy")
    def closed_for_maintenance(self) -> None:
        """Heavy traffic ends at once for maintenance."""
