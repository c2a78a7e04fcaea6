// Parse Server with its REST API. Push notifications go to a stand-in that accepts them all.
// Its batches fail with router 2.3, so package.json pins 2.2.
import { ParseServer } from "parse-server";

const adapter = {
  getValidPushTypes: () => ["ios", "android"],
  send: async (body, installations) => installations.map((device) => ({ transmitted: true, device })),
};

await ParseServer.startApp({
  appId: "recipes",
  masterKey: "recording",
  databaseURI: process.env.MONGO_URI,
  // The recorder sets the schemas back behind the server.
  databaseOptions: { schemaCacheTtl: 2000 },
  host: "127.0.0.1",
  port: Number(process.env.PORT),
  mountPath: "/parse",
  serverURL: `http://127.0.0.1:${process.env.PORT}/parse`,
  push: { adapter },
  logsFolder: null,
  silent: true,
});
