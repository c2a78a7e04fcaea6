// What users come for, each with a mouse and with the keyboard only.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { AlertView, RestorePlanView, RestoreView, RewindView, UndoView } from "../generated/api.ts";
import { sampleOrders, startShop } from "./environment/shop.ts";
import type { User } from "./environment/user.ts";

const shop = await startShop();
const { servers, source, target } = shop;
after(shop.stop);

for (const device of ["mouse", "keyboard"] as const) {
  const journey = (name: string, act: (user: User) => Promise<void>) =>
    test(`${name}, by ${device}`, () => shop.visit(device, act));

  journey("the first visit leads to a completed restore", async (user) => {
    const name = device === "mouse" ? "shop" : "billing";
    await user.signIn(servers.adminKey);
    await user.press("Add deployment");
    await user.type("Name", name);
    await user.type("Connection string", source.uri);
    await user.submit("Add deployment");
    await servers.stored(name, source.client);
    await user.page.reload();
    await user.follow("Restore this point");
    await user.next("What");
    await user.type("Search collections", "ORD");
    await user.use("checkbox", "shop.orders");
    await user.next("Where");
    await user.type("Connection string", target.uri);
    await user.type("New names (optional)", `shop.*=${device}.*`);
    await user.use("checkbox", /^Verify the restore/);
    await user.next("Review");
    await user.sees("3,000", user.row(`${device}.orders`));

    const wanted = await shop.collection("orders").find().toArray();
    await shop.collection("orders").updateOne({ _id: 1 }, { $set: { afterTheReview: device } });
    await servers.stored(name, source.client);
    const plan = await servers.shell<RestorePlanView>(`${await user.shownCommand()} --dry-run`);
    await user.confirm(target.host);
    await user.press("Start restore");
    await user.sees("The restore is complete.");
    await user.sees("Every document was read back, and is equal to what was sent.");
    assert.ok(plan.verify, "the shown command lacks --verify");

    const [restore] = await servers.call<RestoreView[]>("GET", "restores");
    const essence = (of?: RestorePlanView) => [
      of?.at,
      of?.to,
      of?.namespaces.map(({ to, documents }) => [to, documents]),
    ];
    assert.deepEqual(essence(restore?.plan), essence(plan));
    assert.deepEqual(await target.client.db(device).collection("orders").find().sort("_id").toArray(), wanted);
    assert.equal((await target.client.db(device).collections()).length, 1);

    await user.open(`deployments/${name}/maintenance`);
    await user.sees(`Restore ${restore?.id}, of a part of the backup`);
  });

  journey("a rewind undoes a mistake and keeps what came after it", async (user) => {
    await shop.add("shop");
    const orders = shop.collection(device);
    await orders.insertMany(sampleOrders(90));
    await orders.deleteMany({ status: "open" });
    await orders.insertOne({ _id: 91 });
    await shop.stored();
    await user.signIn(await servers.createKey(`restorer-${device}`, "restorer"));
    await user.follow("shop");
    // A burst may include the writes of applications, so its row offers no rewind.
    const row = user.row(`shop.${device}`, "delete");
    await row.waitFor();
    assert.equal(await row.getByRole("link", { name: "Rewind" }).count(), 0);
    await user.follow("Restore", row);
    await user.page.waitForURL(/\/restore\?/);
    const [, query] = user.page.url().split("?");
    await user.open(`deployments/shop/rewind?${query}`);
    await user.next("What");
    await user.next("Where");
    await user.type("Connection string", source.uri);
    await user.next("Review");
    await user.sees("To insert30");
    assert.equal((await servers.shell<RewindView>(`${await user.shownCommand()} --dry-run`)).insert, 30);
    await user.confirm(`shop.${device}`);
    await user.press("Start rewind");
    await user.sees("The rewind is complete.");
    assert.deepEqual(await orders.find().sort("_id").toArray(), [...sampleOrders(90), { _id: 91 }]);
  });

  journey("a row of changes is undone, its conflict is decided, and that undo is undone too", async (user) => {
    await shop.add("shop");
    const orders = shop.collection(`undone-${device}`);
    await orders.insertMany(sampleOrders(9));
    await orders.updateMany({}, { $set: { status: "lost" } });
    await orders.updateOne({ _id: 2 }, { $set: { status: "found" } });
    await orders.updateOne({ _id: 3 }, { $set: { customer: 99 } });
    await shop.stored();
    const all = () => orders.find().sort("_id").toArray();
    const damaged = await all();
    async function review() {
      await user.type("Connection string", source.uri);
      await user.next("Review");
      await user.confirm("shop");
    }
    await user.signIn(servers.adminKey);
    await user.follow("shop");
    const row = user.row(`shop.undone-${device}`, "status", "no session");
    await user.press("Example", row);
    for (const text of ['"paid"', '"lost"']) await user.sees(text, user.page.getByRole("dialog"));
    await user.submit("Close");
    await user.follow("Undo", row);
    await review();
    await user.sees('was "shipped", became "lost", then "found"');
    assert.equal((await servers.shell<UndoView>(`${await user.shownCommand()} --dry-run`)).write, 8);
    await user.press("Start undo");
    await user.sees("Everything is reverted except for 1 conflict.");
    const undoOfUndo = (await user.find("link", "Undo this undo").getAttribute("href")) ?? "";
    await user.press("Back");
    await user.find("combobox", "If a later write changed the same field").selectOption("later");
    await user.type("Connection string", source.uri);
    await user.next("Review");
    await user.press("Record as undone");
    await user.sees("The undo is complete.");
    const later = [{}, { status: "found" }, { customer: 99 }];
    assert.deepEqual(
      await all(),
      sampleOrders(9).map((order, index) => ({ ...order, ...later[index] })),
    );
    await shop.stored();
    await user.open(undoOfUndo.replace("#/", ""));
    await review();
    await user.press("Start undo");
    await user.sees("The undo is complete.");
    assert.deepEqual(await all(), damaged);
  });

  journey("an incident is undone as a whole, and then marked", async (user) => {
    await shop.add("shop");
    const [first, second] = [shop.collection(`first-${device}`), shop.collection(`second-${device}`)];
    await Promise.all([first, second].map((orders) => orders.insertMany(sampleOrders(40))));
    const before = await shop.stored();
    // Without a transaction, the server's speed would decide whether both are one incident, or one is a left row.
    await source.client.withSession((session) =>
      session.withTransaction(async () => {
        await first.deleteMany({}, { session });
        await second.updateMany({}, { $set: { status: "lost" } }, { session });
      }),
    );
    async function search() {
      // The page searches once, and a slow agent may not have sent the last writes.
      await shop.stored();
      await user.open("deployments/shop/timeline");
      await user.type("Since", before);
      await user.press("Search");
      await user.settled();
      await user.sees(`40 deletions in shop.first-${device}`);
    }
    await user.signIn(servers.adminKey);
    await search();
    await user.follow("Undo this incident");
    await user.sees("Password (optional)");
    await user.next("Review");
    await user.confirm("shop");
    assert.equal((await servers.shell<UndoView>(`${await user.shownCommand()} --dry-run`)).write, 80);
    await user.press("Start undo");
    await user.sees("The undo is complete.");
    for (const orders of [first, second]) assert.deepEqual(await orders.find().sort("_id").toArray(), sampleOrders(40));
    await search();
    await user.sees("written by the undo or rewind");
    await user.find("link", "Undo this incident").waitFor({ state: "detached" });
  });

  journey("the checked rows are undone, and no others", async (user) => {
    await shop.add("shop");
    const all = ["a", "b", "c"].map((letter) => shop.collection(`checked-${letter}-${device}`));
    await Promise.all(all.map((orders) => orders.insertMany(sampleOrders(1))));
    const before = await shop.stored();
    await Promise.all(all.map((orders) => orders.deleteMany({})));
    await shop.stored();

    await user.signIn(servers.adminKey);
    await user.open("deployments/shop/timeline");
    await user.type("Since", before);
    await user.press("Search");
    await user.settled();
    await user.sees("Nothing stands out.");
    for (const letter of ["a", "c"])
      await user.use("checkbox", `Select 1 × delete in shop.checked-${letter}-${device}`);

    await user.follow("Undo 2 selected rows");
    await user.type("Connection string", source.uri);
    await user.next("Review");
    await user.confirm("shop");
    assert.equal((await servers.shell<UndoView>(`${await user.shownCommand()} --dry-run`)).write, 2);
    await user.press("Start undo");
    await user.sees("The undo is complete.");
    assert.deepEqual(await Promise.all(all.map((orders) => orders.countDocuments())), [1, 0, 1]);
  });

  journey("a viewer sees its own deployment, and cannot restore", async (user) => {
    await shop.add("shop");
    const key = await servers.createKey(`viewer-${device}`, "viewer", ["shop"]);
    await user.signIn(key);
    await user.sees("of 1 deployment");
    await user.follow("shop");
    await user.follow("Snapshots");
    await user.sees("initial sync");
    assert.equal(await user.find("link", /^(Restore|Rewind|Browse|API keys)$/).count(), 0);
    assert.equal(await user.find("button", /Take|Delete/).count(), 0);
    await user.open("deployments/shop/restore");
    await user.sees("needs permission to restore");
    await assert.rejects(servers.call("POST", "deployments/shop/namespaces", { at: "latest" }, key), /403/);
    await user.open("cluster");
    await user.sees("Add a daemon");
    assert.equal(await user.page.getByText(/doctor|support bundle/).count(), 0);
  });

  journey("a key that stops being valid signs out", async (user) => {
    const key = await servers.createKey(`former-${device}`, "operator");
    await user.signIn(key);
    await user.sees("Open alerts");
    await servers.call("DELETE", `access/keys/former-${device}`);
    await user.page.evaluate(() => location.assign("#/alerts"));
    await user.sees("Your key is no longer valid.");
    await user.signIn(key);
    await user.sees("This key is unknown");
    await user.signIn(await servers.createKey(`agent-${device}`, "agent", ["shop"]));
    await user.sees("An agent key cannot sign in.");
  });

  journey("the worst deployment is first, and its alert is acknowledged", async (user) => {
    const name = `stopped-${device}`;
    await servers.call("POST", "deployments", { name, uri: source.uri });
    await servers.call("POST", `deployments/${name}/stop`);
    await user.signIn(await servers.createKey(`operator-${device}`, "operator", ["shop", name]));
    await user.sees(`headwater deployment restart ${name}`, user.row());
    await user.follow("1 open", user.row());
    await user.press("Acknowledge", user.row(name));
    await user.type("Comment", "<b>until Monday</b>");
    await user.submit("Acknowledge");
    await user.sees("<b>until Monday</b>", user.row(name, "acknowledged"));
    const alerts = await servers.call<AlertView[]>("GET", "alerts");
    assert.equal(alerts.find(({ subject, ended }) => subject === name && !ended)?.acknowledged, "<b>until Monday</b>");
    await user.follow(name, user.row(name, "acknowledged"));
    await user.find("button", "Start backup").waitFor();
  });
}
