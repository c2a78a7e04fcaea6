// What administrators do seldom, and mostly when something has gone wrong.

import assert from "node:assert/strict";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { after, test } from "node:test";
import type { ClusterView, DeploymentView, SnapshotView } from "../generated/api.ts";
import { eventually } from "./environment/servers.ts";
import { sampleOrders, startShop } from "./environment/shop.ts";
import type { User } from "./environment/user.ts";

const LONG = { skip: !process.env.HEADWATER_LONG && "it runs with HEADWATER_LONG" };
const UNAUTHORIZED = 13;

const shop = await startShop();
const { servers, source, target, visitAsAdmin } = shop;
after(shop.stop);
await servers.call("POST", "deployments", { name: "shop", uri: source.uri, encrypt: true });
await shop.stored();

test("the shown commands start a standby, which the overview lists, and promote it", async () => {
  const standby = await servers.startMongod("standby");
  await writeFile(join(servers.folder, "target.uri"), standby.uri);
  await visitAsAdmin(async (user) => {
    await user.open("deployments/shop/standby");
    const promotion = await user.shownCommand("While the source runs");
    await servers.shell(`${await user.shownCommand("To start a standby")} --yes`);

    await user.open("");
    await user.sees("following", user.row("shop"));
    await servers.shell(`${promotion} --yes`);
  });
  assert.equal(await standby.client.db("shop").collection("orders").countDocuments(), 3000);
});

async function review(user: User, uri: string) {
  await user.type("Connection string", uri);
  await user.next("Review");
}

/** Starts a rewind that removes 1100 documents. The server holds its first batch until `ended` is called. */
async function startHeldRewind(user: User, name: string) {
  const collection = shop.collection(name);
  await collection.insertOne({ _id: 0 });
  const at = await shop.stored();
  await collection.insertMany(sampleOrders(1100));
  const release = await source.failPoint("hangDuringBatchRemove");
  await user.open(`deployments/shop/rewind?at=${at}&ns=shop.${name}&only=insert`);
  for (const step of ["What", "Where"]) await user.next(step);
  await review(user, source.uri);
  await user.confirm(`shop.${name}`);
  await user.press("Start rewind");
  await user.sees("0 of 1,100 documents written");
  const stops = () => servers.logged("its reader has gone");
  const earlier = stops();
  async function ended() {
    await eventually("the end of the rewind", async () => stops() > earlier);
    await release();
    // This write waits for the transaction of that batch, which is aborted.
    await collection.updateMany({ _id: { $gt: 0 } }, { $inc: { customer: 1 } });
    await collection.updateMany({ _id: { $gt: 0 } }, { $inc: { customer: -1 } });
    assert.equal(await collection.countDocuments(), 1101);
  }
  return { collection, ended };
}

test("the master key is rotated, once the daemon has a new one", () =>
  visitAsAdmin(async (user) => {
    async function rotate() {
      await user.press("Rotate master key");
      await user.submit("Rotate master key");
    }
    await user.open("deployments/shop/settings");
    await rotate();
    await user.sees("Nothing was rotated");
    servers.addMasterKey("second");
    await rotate();
    await user.sees("now encrypted with second");
    assert.equal((await servers.call<DeploymentView>("GET", "deployments/shop")).encryption?.master_key, "second");
  }));

test("the filter is changed and removed", () =>
  visitAsAdmin(async (user) => {
    await user.open("deployments/shop/settings");
    for (const pattern of ["*.unused", ""]) {
      await user.press("Change filter");
      await user.type("Leave out", pattern);
      await user.submit("Change filter");
      await user.sees(pattern || "Nothing", user.page.getByRole("definition"));
      const { filter } = await servers.call<DeploymentView>("GET", "deployments/shop");
      assert.deepEqual(filter?.exclude, pattern ? [pattern] : undefined);
    }
  }));

test("a restore warns of drops and of the source, and is resumed after a failure", LONG, () =>
  visitAsAdmin(async (user) => {
    await user.open("deployments/shop/restore?ns=shop.invoices");
    for (const step of ["What", "Where"]) await user.next(step);
    await user.use("checkbox", /Replace collections/);
    await review(user, source.uri);
    await user.sees("The target is the live source of shop.");
    await user.sees("drops 1 collection");
    await user.press("Back");
    await review(user, target.uri);
    await user.sees("drops every collection of these names");
    const allow = await target.failPoint("failCommand", { failCommands: ["insert"], errorCode: UNAUTHORIZED });
    await user.confirm(target.host);
    await user.press("Start restore");
    await user.sees("may lack documents");
    await allow();
    await user.press("Resume");
    await user.confirm(target.host);
    await user.submit("Resume");
    await user.sees("The restore is complete.");
    assert.deepEqual(
      await target.client.db("shop").collection("invoices").find().sort("_id").toArray(),
      sampleOrders(1200),
    );
  }),
);

test("a rewind is cancelled and finished, and names the snapshot before its first write", LONG, () =>
  visitAsAdmin(async (user) => {
    const { collection, ended } = await startHeldRewind(user, "cancelled");
    await user.press("Cancel rewind");
    await user.sees("The rewind was cancelled");
    await ended();
    const first = (await servers.call<SnapshotView[]>("GET", "deployments/shop/snapshots")).at(-1);
    await user.press("Start rewind");
    await user.sees("The rewind is complete.");
    await user.sees(`Snapshot ${first?.id} has the state before`);
    assert.deepEqual(await collection.find().toArray(), [{ _id: 0 }]);
  }),
);

test("leaving the page of a rewind needs a confirmation, and cancels it", LONG, () =>
  visitAsAdmin(async (user) => {
    const { ended } = await startHeldRewind(user, "left");
    const leave = (answer: "accept" | "dismiss") =>
      Promise.all([user.page.waitForEvent("dialog").then((dialog) => dialog[answer]()), user.follow("Overview")]);
    await leave("dismiss");
    await user.page.waitForURL(/rewind/);
    await user.sees("Cancel rewind");
    await leave("accept");
    await user.sees("Open alerts");
    await ended();
  }),
);

test("nothing that is held or kept is deleted without a confirmation", () =>
  visitAsAdmin(async (user) => {
    const id = (await servers.call<SnapshotView[]>("GET", "deployments/shop/snapshots"))[0]?.id ?? "";
    await servers.call("POST", "deployments/shop/holds", { at: "latest" });
    await servers.call("POST", `deployments/shop/snapshots/${id}`, { keep: true, expires_ms: Date.now() });
    const demands = (name: RegExp) => user.find("checkbox", name).and(user.page.locator(":invalid")).waitFor();
    await user.open("deployments/shop/snapshots");
    await user.press("Delete", user.row(id));
    await user.sees("Release the hold first");
    await demands(/marked to be kept/);
    await user.press("Back");
    await user.press("Release", user.row(id));
    await user.sees("deleted at once");
    assert.ok(await user.isHeldBack());
    await user.open("deployments/shop/settings");
    await user.press("Remove deployment");
    await demands(/although it has \d hold/);
  }));

test("a refusal is shown even if its dialog was closed before", LONG, () =>
  visitAsAdmin(async (user) => {
    await user.open("keys");
    await user.press("Create key");
    await user.type("Name", "agent");
    await user.page.route("**/access/keys", async (route) => {
      if (route.request().method() === "POST") await user.submit("Close");
      await route.continue();
    });
    await user.press("Create key");
    await user.sees("agent", user.page.getByRole("alert"));
  }),
);

test("the doctor lists failures first with their remedy, and the command for support works", () =>
  visitAsAdmin(async (user) => {
    await servers.call("POST", "deployments/shop/stop");
    await user.open("cluster");
    const command = await user.shownCommand("Collect a file for a bug report, without secrets");
    const [bundle] = await Promise.all([servers.shell(`${command} --dry-run`), user.press("Run doctor")]);
    assert.match(JSON.stringify(bundle), /"severity":"failed"/);
    const results = user.find("table", "Results of the doctor");
    assert.match(await results.locator("tbody").first().innerText(), /failed.*What to do/is);
    await user.sees("headwater deployment restart shop", results);
    assert.equal(await results.getByText(/^passed$/).count(), 0);
    await user.use("checkbox", "Show passed tests too");
    await user.sees("passed", user.row("node 1 is the leader"));
    await servers.call("POST", "deployments/shop/restart");
  }));

test("the tree of actors is shown on request", () =>
  visitAsAdmin(async (user) => {
    await user.open("cluster");
    await user.use("checkbox", "Show the whole tree");
    await user.sees("node supervisor", user.find("table", "Actors"));
    await user.sees("shop", user.row("deployment supervisor"));
  }));

test("a node is drained and removed, and the backup continues", LONG, () =>
  visitAsAdmin(async (user) => {
    const nodes = async () => (await servers.call<ClusterView>("GET", "cluster")).nodes;
    servers.expectError("this node was removed from its cluster");
    await servers.joinDaemon();
    const { id, address } = await eventually("a second node", async () =>
      (await nodes()).find((node) => node.id !== 1 && node.voter),
    );
    await user.open("cluster");
    await user.press("Remove", user.row("Node 1"));
    await user.sees("This node serves the page.");
    await user.press("Back");
    await user.press("Drain", user.row(address));
    await user.submit("Drain");
    await user.press("Remove", user.row(address, "drained"));
    await user.confirm(String(id));
    await user.submit("Remove");
    await user.row(address).waitFor({ state: "detached" });
    assert.equal((await nodes()).length, 1);
    assert.equal(await user.find("button", /Drain|Remove/).count(), 0);
    await shop.collection("orders").insertOne({ _id: 0 });
    await shop.stored();
  }),
);
