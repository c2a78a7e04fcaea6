// FIWARE's IoT Agent library, with a small protocol for devices and a context broker that accepts everything.
import { randomUUID } from "node:crypto";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { promisify } from "node:util";
import agent from "iotagent-node-lib";

const { PORT, DEVICE_PORT, MONGO_URI } = process.env;

async function measure({ id, apikey, service, subservice, value }) {
  const device = await promisify(agent.getDevice)(id, apikey, service, subservice);
  const values = [{ name: "level", type: "Number", value }];
  await promisify(agent.update)(device.name, device.type, apikey, values, { ...device, originalMeasure: values });
}

async function poll({ id, service, subservice }) {
  const { commands } = await promisify(agent.commandQueue)(service, subservice, id);
  for (const { name } of commands) {
    // This release reports COMMAND_NOT_FOUND even for a command that it has just removed.
    await promisify(agent.removeCommand)(service, subservice, id, name).catch((error) => {
      if (error.name !== "COMMAND_NOT_FOUND") throw error;
    });
  }
}

function command({ id, service, subservice, name, value }) {
  return promisify(agent.addCommand)(service, subservice, id, { name, type: "command", value });
}

const routes = { "/measure": measure, "/poll": poll, "/command": command };

createServer(async (request, response) => {
  if (request.url === "/v2/registrations") {
    response.writeHead(201, { Location: `/v2/registrations/${randomUUID().slice(0, 8)}` }).end();
    return;
  }

  try {
    await routes[request.url]?.(await json(request));
    response.writeHead(204).end();
  } catch (error) {
    response.writeHead(500).end(error.message);
  }
}).listen(Number(DEVICE_PORT), "127.0.0.1");

await promisify(agent.activate)({
  logLevel: "FATAL",
  server: { host: "127.0.0.1", port: Number(PORT) },
  providerUrl: `http://127.0.0.1:${PORT}`,
  contextBroker: { url: `http://127.0.0.1:${DEVICE_PORT}`, ngsiVersion: "v2" },
  deviceRegistry: { type: "mongodb" },
  mongodb: { uri: MONGO_URI },
  defaultResource: "/iot/json",
  types: {},
});
