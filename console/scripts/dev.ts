// Serves the console from its sources, and forwards the API to a daemon: `npm run dev -- http://127.0.0.1:7480`.

import { createServer, request } from "node:http";
import { pipeline } from "node:stream";
import { bundle } from "./bundle.ts";

const [daemon = "http://127.0.0.1:7480", port = "7490"] = process.argv.slice(2);

createServer(async (incoming, outgoing) => {
  const { url: path, method, headers } = incoming;
  if (path === "/") {
    await bundle().then(
      ({ page, policy }) =>
        outgoing.writeHead(200, { "content-type": "text/html", "content-security-policy": policy }).end(page),
      (error) => outgoing.writeHead(500, { "content-type": "text/plain" }).end(String(error)),
    );
    return;
  }
  const forwarded = request(daemon, { path, method, headers }, (answer) => {
    pipeline(answer, outgoing.writeHead(answer.statusCode ?? 502, answer.headers), () => {});
  });
  incoming.pipe(forwarded).on("error", () => outgoing.destroy());
}).listen(Number(port), "127.0.0.1", () => console.log(`http://127.0.0.1:${port}/ shows ${daemon}`));
