// Payload's REST API without Next.js. Drafts, versions, locks, preferences, logins and transactions are Payload's own.
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
import { mongooseAdapter } from "@payloadcms/db-mongodb";
import { buildConfig, getPayload, handleEndpoints } from "payload";

const text = (name) => ({ name, type: "text" });
const link = (name, relationTo, more) => ({ name, type: "relationship", relationTo, ...more });

const config = await buildConfig({
  secret: "recording",
  telemetry: false,
  logger: { options: { level: "fatal" } },
  typescript: { autoGenerate: false },
  db: mongooseAdapter({ url: process.env.MONGO_URI, ensureIndexes: true }),
  localization: { locales: ["en", "de"], defaultLocale: "en" },
  collections: [
    { slug: "users", auth: true, fields: [text("name")] },
    { slug: "sections", fields: [text("name")] },
    {
      slug: "articles",
      versions: { drafts: { autosave: true }, maxPerDoc: 4 },
      fields: [{ ...text("title"), localized: true }, text("body"), link("section", "sections"), link("author", "users")],
    },
    { slug: "letters", fields: [text("text"), text("state"), link("article", "articles")] },
    { slug: "subscribers", fields: [{ ...text("email"), unique: true }, text("plan"), { name: "issues", type: "number" }] },
  ],
});
await getPayload({ config });

createServer(async (incoming, outgoing) => {
  const { method, headers, url } = incoming;
  const body = await buffer(incoming);
  const request = new Request(`http://127.0.0.1${url}`, { method, headers, body: body.length ? body : undefined });
  const response = await handleEndpoints({ config, request });
  outgoing.writeHead(response.status).end(await response.text());
}).listen(Number(process.env.PORT), "127.0.0.1");
