// Loaded before a Node application. Each command that a request with the header X-Mistake causes, even after its
// response, gets a comment for the proxy. A comment changes neither the choice of a session nor the oplog.
const { AsyncLocalStorage } = require("node:async_hooks");
const { Server } = require("node:http");
const { Connection } = require(require.resolve("mongodb/lib/cmap/connection.js", { paths: [process.cwd()] }));

const isMistake = new AsyncLocalStorage();

const { emit } = Server.prototype;
Server.prototype.emit = function (event, ...values) {
  const proceed = () => emit.call(this, event, ...values);
  return event === "request" ? isMistake.run("x-mistake" in values[0].headers, proceed) : proceed();
};

const { command } = Connection.prototype;
Connection.prototype.command = function (namespace, body, ...rest) {
  return command.call(this, namespace, isMistake.getStore() ? { ...body, comment: "mistake" } : body, ...rest);
};
