// What single pages do.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";
import { Long } from "mongodb";
import type { AlertView, CallerView, Position, RestoreView, ScheduleView, SnapshotView } from "../generated/api.ts";
import { counted, toMs } from "../src/model/format.ts";
import { ZOOM_LEVELS } from "../src/model/viewport.ts";
import { eventually } from "./environment/servers.ts";
import { startShop } from "./environment/shop.ts";
import { NARROW, type User } from "./environment/user.ts";

const shop = await startShop({ HEADWATER_STORE_COPIES: "[{name: vault, uri: 'file:vault'}]" });
const { servers, source } = shop;
after(shop.stop);
await shop.add("shop");

function asAdmin(name: string, act: (user: User) => Promise<void>) {
  test(name, () => shop.visitAsAdmin(act));
}

async function downloaded(user: User, button: string) {
  const [download] = await Promise.all([user.page.waitForEvent("download"), user.press(button)]);
  return readFileSync(await download.path());
}

asAdmin("the stores show how far a second copy reaches", async (user) => {
  await user.open("stores");
  await user.sees("Second copy vault");
  await user.page
    .getByRole("row", { name: /shop\/rs0/ })
    .locator("time")
    .last()
    .waitFor();
});

asAdmin("the stores name the first store, and lead to the charts of a deployment", async (user) => {
  await user.open("stores");
  const first = user.find("region", "First store");
  await user.sees(/^file:/, first);
  await user.sees("working", first);
  await user.follow("shop");
  for (const title of ["Stored size", "Data size", "Daily growth", "Oplog rate"])
    await user.find("img", new RegExp(`^${title}: at most [1-9]`)).waitFor();
});

asAdmin("the sidebar counts open alerts, and an alert leads to its remedy", async (user) => {
  await servers.call("POST", "deployments/shop/schedule", { point_in_time_window_hours: 12 });
  await user.open("alerts");
  await user.follow("Show the trash", user.row("shop", "trash"));
  await user.page.reload();
  await user.find("link", /^Alerts \d+ open$/).waitFor();
  await servers.call("POST", "trash/1/restore", {});
});

asAdmin("an hour without input signs out", async (user) => {
  await user.page.clock.install();
  await user.page.reload();
  await user.sees("Open alerts");
  for (const link of ["Trash", "Cluster"]) {
    await user.page.clock.fastForward("55:00");
    await user.follow(link);
  }
  await user.page.clock.fastForward("01:00:00");
  await user.sees("signed out after an hour");
  assert.doesNotMatch(await user.page.evaluate(() => JSON.stringify([sessionStorage, localStorage])), /hw_/);
});

asAdmin("without a connection the page says that it is out of date", async (user) => {
  await user.page.context().setOffline(true);
  await user.type("Search deployments", "s");
  await user.sees("out of date");
});

asAdmin("markup, long names, right-to-left text and large numbers stay as they are", async (user) => {
  const name = "<script>alert('x')</script> \u202eשלום";
  const long = "n".repeat(10_000);
  const odd = source.client.db("odd").collection<{ _id: Long; html: string }>(name);
  await odd.insertOne({ _id: Long.fromString("9007199254740993"), html: "<img src=x>", [long]: 1 });
  const at = await shop.stored();
  await odd.updateOne({}, { $set: { html: "changed" } });
  await shop.stored();
  await user.page.setViewportSize(NARROW);
  await user.open(`deployments/shop/browse?at=${at}`);
  await user.press("odd");
  await user.press(name);
  await user.sees('"<img src=x>"');
  await user.press("Show all 10,000 characters");
  await user.sees(long);
  assert.equal(await user.page.locator("main :is(script, img)").count(), 0);
  assert.equal(await user.page.evaluate(() => document.documentElement.scrollWidth), NARROW.width);
  assert.match(String(await downloaded(user, "Download")), /"\$numberLong":"9007199254740993"/);
  await user.press("History");
  await user.sees('"changed"', user.page.locator("ins"));
  await user.page.keyboard.press("Escape");

  await user.follow("Compare");
  for (const step of ["What", "To", "Result"]) await user.next(step);
  assert.match(JSON.stringify(await servers.shell(await user.shownCommand())), /"changed":1/);
  await user.press("Show documents");
  await user.sees("<img src=x>", user.page.locator("del"));
});

asAdmin("a filter finds documents, more come by scrolling, and a wrong one is explained", async (user) => {
  await user.open("deployments/shop/browse?ns=shop.invoices");
  await user.type("Filter", "{ customer: 7 }");
  await user.press("Find");
  await user.find("button", "Show more").focus();
  await user.sees(/^30 documents$/);
  await user.type("Filter", "{ customer: { $nonsense: 7 } }");
  await user.press("Find");
  await user.sees("$nonsense", user.page.getByRole("alert"));
});

asAdmin("an instant is compared with the live database", async (user) => {
  await user.open("deployments/shop/compare?ns=shop.invoices");
  for (const step of ["What", "To"]) await user.next(step);
  await shop.collection("invoices").deleteMany({ _id: { $lte: 7 } });
  await user.use("radio", /The live database/);
  await user.next("Result");
  await user.sees("7", user.page.locator("[data-title=Removed]"));
  assert.match(await user.shownCommand(), /--to source/);
});

asAdmin("the timeline takes clicks, keys and text, and zooms from a year to a second", async (user) => {
  await user.open("deployments/shop/restore");
  const [slider, field] = [user.find("slider", "Timeline"), user.find("textbox", "Point in time")];
  const value = async (name: string) => Number(await slider.getAttribute(`aria-value${name}`));
  await slider.locator(".snapshot").last().click();
  assert.match(await field.inputValue(), /^\d{8}T\d{6}Z-/);
  for (const level of ["Year", "Second"] as const) {
    await user.press(level);
    assert.equal((await value("max")) - (await value("min")), ZOOM_LEVELS[level]);
  }
  await field.fill("2020-07-01 12:00");
  await user.sees("2020-07-01 10:00:00");
  await slider.press("ArrowLeft");
  assert.equal(await field.inputValue(), "2020-07-01 11:59:59 +02:00");
  await user.find("combobox", "Times").selectOption("utc");
  await slider.press("ArrowRight");
  await user.press("Minute");
  await slider.click({ position: { x: 5, y: 5 } });
  assert.match(await field.inputValue(), /^2020-07-01 09:59:3\d UTC$/);
  await user.sees("outside the window");
  await user.press("Next");
  await user.page.getByRole("alert").waitFor();
});

asAdmin("an archive is downloaded, and another restore is cancelled", async (user) => {
  await user.open("deployments/shop/restore?ns=shop.orders");
  for (const step of ["What", "Where"]) await user.next(step);
  await user.use("radio", /An archive/);
  await user.next("Review");
  await user.page.goBack();
  assert.ok(await user.find("radio", /An archive/).isChecked());
  await user.press("Back");
  await user.sees("Exclude (optional)");
  for (const step of ["Where", "Review"]) await user.next(step);
  const magicOfMongodump = 0x8199e26d;
  assert.equal((await downloaded(user, "Start restore")).readUInt32LE(), magicOfMongodump);
  await user.sees("The restore is complete.");
  const { id } = await servers.call<RestoreView>("POST", "deployments/shop/restores", { at: "latest", to: "archive" });
  await user.open(`restores/${id}`);
  await user.press("Cancel restore");
  await user.submit("Cancel restore");
  await user.sees("cancelled");
});

asAdmin("a restore to a data directory is planned, and its command is offered", async (user) => {
  await user.open("deployments/shop/restore?ns=shop.orders");
  for (const step of ["What", "Where"]) await user.next(step);
  await user.use("radio", /A data directory/);
  await user.type("New replica set (optional)", "rs1");
  await user.type("Its members", "db1:27017, db2:27017");
  await user.next("Review");
  await user.sees(/starts on this directory/);
  await user.sees(/--to-dbpath data --replica-set rs1 --member db1:27017,db2:27017/);
});

asAdmin("a snapshot is taken, kept, and deleted with the warning of the command line", async (user) => {
  const snapshots = () => servers.call<SnapshotView[]>("GET", "deployments/shop/snapshots");
  const id = (await snapshots())[0]?.id ?? "";
  await shop.collection("orders").insertOne({ _id: 0 });
  await shop.stored();
  await user.open("deployments/shop/snapshots");
  await user.press("Take snapshot");
  await user.press("Keep", user.row("on demand"));
  await user.submit("Keep");
  await user.sees("never (kept)");
  await user.press("Delete", user.row(id));
  const would = await servers.shell<{ no_longer_restorable: [{ from: Position; before: Position }] }>(
    `headwater snapshot delete shop ${id} --dry-run --service ${servers.url}`,
  );
  const [{ from, before }] = would.no_longer_restorable;
  const shown = await user.page
    .locator("dialog time")
    .evaluateAll((times: HTMLTimeElement[]) => times.map((time) => time.dateTime));
  assert.deepEqual(shown.map(toMs), [from, before].map(toMs));
  await user.type(`Type ${id} to confirm`, "yes");
  assert.ok(await user.isHeldBack());
  await user.confirm(id);
  await user.submit("Delete");
  assert.ok((await snapshots()).every((snapshot) => snapshot.id !== id));
});

asAdmin("a schedule is previewed before it is saved", async (user) => {
  const reference = async () => (await servers.call<ScheduleView>("GET", "deployments/shop/schedule")).reference;
  await user.open("deployments/shop/schedule");
  await user.type("Aligned to (HH:MM)", "03:17");
  await user.type("Point-in-time window (hours)", "12");
  await user.sees("The window shrinks to 12 hours.");
  await user.page.locator("li", { hasText: ":17:00" }).nth(9).waitFor();
  assert.equal(await reference(), "00:00");
  assert.ok(await user.isHeldBack());
  await user.confirm("shop");
  await user.press("Save schedule");
  await user.sees("The schedule is saved.");
  assert.equal(await reference(), "03:17");
});

asAdmin("keys, holds, checks and settings are changed, and the audit log has it", async (user) => {
  await shop.add("staging");
  async function act(path: string, button: string, fields: Record<string, string> = {}, within?: string) {
    await user.open(path);
    await user.press(button, within ? user.row(within) : undefined);
    for (const [label, text] of Object.entries(fields)) await user.type(label, text);
    await user.submit(button);
  }
  const confirmed = { "Type staging to confirm": "staging" };
  await act("keys", "Create key", { Name: "ann" });
  const key = await user.page.getByText(/^hw_/).innerText();
  assert.equal((await servers.call<CallerView>("GET", "access/caller", undefined, key)).role, "viewer");
  await act("keys", "Revoke", { "Type ann to confirm": "ann" }, "ann");
  await act("deployments/staging/holds", "Place hold");
  await act("deployments/staging/holds", "Release", confirmed);
  await act("deployments/staging/maintenance", "Start check");
  await act("deployments/staging/settings", "Stop backup");
  await act("deployments/staging/settings", "Remove deployment", confirmed);
  await act("trash", "Revert", { Name: "rescued" }, "the deployment was removed");
  assert.ok((await servers.call<SnapshotView[]>("GET", "deployments/rescued/snapshots")).length > 0);
  await servers.call("DELETE", "deployments/rescued");
  await user.open("audit");
  for (const action of ["access revoke", "hold release", "deployment stop", "deployment remove", "trash restore"])
    await user.sees(action);
});

asAdmin("collections load page by page, and a plan lists the first ones", async (user) => {
  const large = await servers.startMongod("large");
  const total = process.env.HEADWATER_LONG ? 100_000 : 200;
  // Views are listed like collections, and a server takes all of them in one step.
  const views = Array.from({ length: total }, (_, number) => ({
    _id: `many.c${100_001 + number}`,
    viewOn: "none",
    pipeline: [],
  }));
  await large.client.db("many").collection<{ _id: string }>("views").insertMany(views);
  const rename = { renameCollection: "many.views", to: "many.system.views" };
  await large.client.db("admin").command({ applyOps: [{ op: "c", ns: "many.$cmd", o: rename }] });
  await servers.call("POST", "deployments", { name: "catalog", uri: large.uri });
  await servers.stored("catalog", large.client);
  await user.open("deployments/catalog/restore?ns=many.*");
  await user.next("What");
  for (const count of [50, 100, 150]) {
    await user.sees(`c${100_000 + count}`);
    assert.equal(await user.page.locator(".branch li").count(), count);
    await user.page.locator(".branch > :last-child").scrollIntoViewIfNeeded();
  }
  await user.next("Where");
  await user.use("radio", /An archive/);
  await user.next("Review");
  await user.sees(counted(total - 50, "further collection"));
});

asAdmin("a loss at the source is shown, with the way to restore the dropped database", async (user) => {
  await source.client.db("logs").dropDatabase();
  const loss = await eventually("the alert", async () =>
    (await servers.call<AlertView[]>("GET", "alerts")).find(({ kind }) => kind === "loss"),
  );
  await user.follow("shop");
  await user.sees(loss.text.replaceAll("`", ""));
  await user.page.locator("svg .loss").last().click();
  await user.sees(/× (drop|delete) in /, user.page.locator(".readout"));
  await user.follow("Restore", user.row("logs.*", "drop"));
  await user.next("What");
  assert.ok(await user.find("checkbox", "events").isChecked());

  const [before] = loss.text.match(/(?<=--at )\d{10},\d+/) ?? [];
  await user.open("alerts");
  await user.open("deployments/shop/restore?ns=shop.orders");
  await user.page.locator("svg .loss").last().waitFor();
  await user.find("link", "Show the changes").waitFor();
  await user.next("What");
  await user.next("Where");
  await user.type("Connection string", shop.target.uri);
  await user.type("New names (optional)", "shop.*=after_loss.*");
  await user.next("Review");
  await user.sees(new RegExp(`lies after a loss: .* The last one before it is ${before}`));
});

test("with 1000 deployments the first view loads at most 300 KB, and the list grows by scrolling", async (context) => {
  // The agent's key is not for these, so nothing reads their source.
  const names = Array.from({ length: 1000 }, (_, number) => `tenant-${1000 + number}`);
  while (names.length > 0)
    await Promise.all(
      names
        .splice(0, 25)
        .map((name) => eventually(name, () => servers.call("POST", "deployments", { name, uri: source.uri }))),
    );
  await assert.rejects(servers.call("GET", "overview?limit=5001"), /400.*at most 5000/);
  await shop.visit("mouse", async (user) => {
    await user.signIn(servers.adminKey);
    await user.sees("tenant-");
    const sizes = await user.page.evaluate(() =>
      performance
        .getEntries()
        .flatMap((entry) => (entry instanceof PerformanceResourceTiming ? entry.transferSize : [])),
    );
    const bytes = sizes.reduce((a, b) => a + b);
    context.diagnostic(`the first view loaded ${bytes} bytes`);
    assert.ok(sizes.length >= 3 && bytes <= 300_000, String(sizes));
    const rows = user.page.locator("tbody");
    assert.equal(await rows.count(), 50);
    await user.find("button", "Show more").focus();
    await rows.nth(99).waitFor();
    await user.type("Search deployments", "1999");
    await user.sees("tenant-1999", user.row());
  });
});
