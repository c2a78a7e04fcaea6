// The data that tests and screenshots use.

import { Decimal128, type Document } from "mongodb";
import { Servers } from "./servers.ts";
import { type Device, launch, type User, visit } from "./user.ts";

export type Order = Document & { _id: number };

export function sampleOrders(count: number): Order[] {
  return Array.from({ length: count }, (_, index) => ({
    _id: index + 1,
    customer: index % 40,
    status: ["paid", "shipped", "open"][index % 3],
    total: new Decimal128(`${20 + ((index * 37) % 400)}.90`),
    placed: new Date(Date.UTC(2026, 10, 1) + index * 613_000),
    to: { city: ["Ulm", "Lyon", "Porto", "Turku"][index % 4] },
  }));
}

/** Starts a source with data, an empty target, a daemon without deployments, an agent and a browser. */
export async function startShop(settings: Record<string, string> = {}) {
  const servers = new Servers();
  servers.settings = settings;
  const [source, target, browser] = await Promise.all([
    servers.startMongod("rs0"),
    servers.startMongod(),
    launch(),
    servers.startDaemon(),
  ]);
  const collection = (name: string) => source.client.db("shop").collection<Order>(name);
  await collection("orders").insertMany(sampleOrders(3000));
  await collection("invoices").insertMany(sampleOrders(1200));
  await source.client.db("logs").collection<Order>("events").insertMany(sampleOrders(5000));
  await servers.startAgent(["shop", "billing", "catalog", "staging"]);
  return {
    servers,
    source,
    target,
    collection,
    stored: () => servers.stored("shop", source.client),
    async add(name: string) {
      await servers.call("POST", "deployments", { name, uri: source.uri });
      await servers.stored(name, source.client);
    },
    visit: (device: Device, act: (user: User) => Promise<void>) => visit(browser, servers.url, device, act),
    visitAsAdmin: (act: (user: User) => Promise<void>) =>
      visit(browser, servers.url, "mouse", async (user) => {
        await user.signIn(servers.adminKey);
        await user.sees("Open alerts");
        await act(user);
      }),
    stop: () => Promise.all([browser.close(), servers.stop()]),
  };
}

export type Shop = Awaited<ReturnType<typeof startShop>>;
