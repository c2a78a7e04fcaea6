// @ts-check
// Better Auth with its plugins for organizations and administrators, and with cheap password hashes.
import { createHash } from "node:crypto";
import { createServer } from "node:http";
import { betterAuth } from "better-auth";
import { mongodbAdapter } from "better-auth/adapters/mongodb";
import { toNodeHandler } from "better-auth/node";
import { admin, bearer, organization } from "better-auth/plugins";
import { MongoClient } from "mongodb";

/** @type {(password: string) => string} */
const digest = (password) => createHash("sha256").update(password).digest("hex");

const client = new MongoClient(String(process.env.MONGO_URI));
const auth = betterAuth({
  baseURL: `http://127.0.0.1:${process.env.PORT}`,
  secret: "only-for-recordings-on-the-loopback-interface",
  database: mongodbAdapter(client.db(), { client }),
  telemetry: { enabled: false },
  rateLimit: { enabled: false },
  session: { updateAge: 60 },
  emailAndPassword: {
    enabled: true,
    password: {
      hash: async (password) => digest(password),
      verify: async ({ hash, password }) => hash === digest(password),
    },
  },
  plugins: [admin(), bearer(), organization({ membershipLimit: 1000, invitationLimit: 1000 })],
});

createServer(toNodeHandler(auth)).listen(Number(process.env.PORT), "127.0.0.1");
