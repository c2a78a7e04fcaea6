// Writes `dist/`. With `--check` it writes nothing, and fails if `dist/` differs from the sources.

import { readFileSync, writeFileSync } from "node:fs";
import { gzipSync } from "node:zlib";
import { bundle } from "./bundle.ts";

/** The first view may load 300 KB, of which 50 are left for its data. */
const MAX_BYTES = 250_000;

const { page, policy } = await bundle();
const size = gzipSync(page).length;
if (size > MAX_BYTES) throw new Error(`the compressed bundle has ${size} bytes, and may have ${MAX_BYTES}`);
for (const [path, text] of Object.entries({ "dist/index.html": page, "dist/policy.txt": policy })) {
  if (readFileSync(path, "utf8") === text) continue;
  if (process.argv.includes("--check"))
    throw new Error(`console/${path} is out of date; \`cargo xtask console build\` writes it`);
  writeFileSync(path, text);
}
console.log(`The compressed bundle has ${size} bytes.`);
