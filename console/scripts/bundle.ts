// Makes the one page that the daemon embeds, and the content security policy that fits it.

import { createHash } from "node:crypto";
import { readdirSync, readFileSync } from "node:fs";
import { build } from "esbuild";

export async function bundle() {
  const { outputFiles, metafile } = await build({
    entryPoints: ["src/main.tsx"],
    bundle: true,
    minify: true,
    format: "iife",
    target: ["chrome123", "firefox120", "safari17.5"],
    loader: { ".woff2": "dataurl", ".svg": "dataurl" },
    legalComments: "none",
    metafile: true,
    outdir: "dist",
    write: false,
  });
  const output = (extension: string) => outputFiles.find((file) => file.path.endsWith(extension))?.text ?? "";
  const [script, style] = [output(".js"), output(".css")];
  const page = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Headwater</title>
<link rel="icon" href="data:image/svg+xml;base64,${readFileSync("src/logo.svg", "base64")}">
<style>${style}</style>
</head>
<body>
<noscript>The console needs JavaScript.</noscript>
<script>${script}</script>
</body>
</html>
<!--
${licences(Object.keys(metafile.inputs))}
-->
`;
  const policy = [
    "default-src 'none'",
    `script-src ${hash(script)}`,
    `style-src ${hash(style)}`,
    "connect-src 'self'",
    "img-src data:",
    "font-src data:",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
  ].join("; ");
  return { page, policy };
}

function hash(text: string) {
  return `'sha256-${createHash("sha256").update(text).digest("base64")}'`;
}

/** The licences of the bundled packages, which require that every copy carries them. */
function licences(inputs: string[]) {
  const packages = new Set(inputs.flatMap((path) => path.match(/(?<=^node_modules\/)(?:@[^/]+\/)?[^/]+/) ?? []));
  const texts = [...packages].sort().map((name) => {
    const file = readdirSync(`node_modules/${name}`).find((file) => /^licen[cs]e/i.test(file));
    if (!file) throw new Error(`${name} has no licence file`);
    return `${name}\n\n${readFileSync(`node_modules/${name}/${file}`, "utf8")}`;
  });
  return texts.join("\n");
}
