// Every page of the console, for the accessibility checker and for screenshots.

import { setTimeout as sleep } from "node:timers/promises";
import { type Shop, sampleOrders } from "./shop.ts";
import type { User } from "./user.ts";

/** Gives the pages something to show. `pauseMs` spreads the events over the timeline. */
export async function stageMistake({ servers, collection, add, stored }: Shop, pauseMs: number) {
  await Promise.all(["shop", "billing", "catalog", "staging"].map(add));
  const before = await stored();
  const events = [
    () => servers.call("POST", "deployments/staging/stop"),
    () => servers.call("POST", "deployments/billing/schedule", { point_in_time_window_hours: 12 }),
    () => collection("carts").insertMany(sampleOrders(310)),
    () => servers.call("POST", "deployments/shop/holds", { at: "latest", reason: "Before the migration" }),
    () => collection("orders").updateMany({ customer: 0 }, { $set: { status: "refunded" } }),
    () => servers.call("POST", "deployments/shop/snapshots"),
    () => collection("orders").deleteMany({ status: "open" }),
    () => servers.call("POST", "deployments/shop/check", { data: true }),
  ];
  for (const event of events) {
    await event();
    await sleep(pauseMs);
  }
  await stored();
  return before;
}

export async function tour(
  user: User,
  { servers, source, target }: Shop,
  before: string,
  look: (name: string) => Promise<void>,
) {
  async function stop(name: string, ...steps: (() => Promise<unknown>)[]) {
    for (const step of steps) await step();
    await user.settled();
    await look(name);
  }
  const tab = (name: string) => () => user.open(`deployments/shop/${name}?at=${before}&ns=shop.orders`);
  const next = (step: string) => () => user.next(step);
  const press = (name: string) => () => user.page.getByRole("button", { name, exact: true }).first().click();
  const connect = (uri: string) => () => user.type("Connection string", uri);

  await stop("sign-in");
  await stop(
    "overview",
    () => user.signIn(servers.adminKey),
    () => user.sees("staging"),
  );
  await stop("timeline", tab("timeline"), () => user.page.locator("svg .loss").last().click());
  await stop("undo-where", () => user.follow("Undo", user.row("shop.orders", "update")));
  await stop("undo-review", connect(source.uri), next("Review"));
  await stop("browse", tab("browse"), () => user.type("Filter", "{ _id: { $lt: 4 } }"), press("Find"));
  await stop("versions", press("History"));
  await stop("compare-to", tab("compare"), next("What"), next("To"));
  await stop("compare", next("Result"));
  await stop("differences", press("Show documents"));
  await stop("restore-when", tab("restore"));
  await stop("restore-what", next("What"));
  await stop("restore-where", next("Where"), connect(target.uri), () =>
    user.type("New names (optional)", "shop.*=rescued.*"),
  );
  await stop("restore-review", next("Review"));
  await stop(
    "restore-result",
    () => user.confirm(target.host),
    press("Start restore"),
    () => user.sees("is complete"),
  );
  await stop("rewind-what", tab("rewind"), next("What"));
  await stop("rewind-review", next("Where"), connect(source.uri), next("Review"));
  await stop("snapshots", tab("snapshots"));
  await stop("snapshot-deletion", () => user.press("Delete"));
  await stop("calendar", press("Close"), press("Calendar"));
  for (const name of ["standby", "growth", "schedule", "holds", "maintenance", "settings"]) await stop(name, tab(name));
  for (const name of ["restores", "alerts", "trash", "agents", "stores", "keys", "audit"])
    await stop(name, () => user.open(name));
  await stop(
    "cluster",
    () => user.open("cluster"),
    press("Run doctor"),
    () => user.sees("tests found"),
  );
}
