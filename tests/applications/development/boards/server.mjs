// ShareDB with one client for each request. The answer waits until ShareDB has stored the operation.
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { promisify } from "node:util";
import ShareDB from "sharedb";
import ShareDbMongo from "sharedb-mongo";

const backend = new ShareDB({ db: new ShareDbMongo(process.env.MONGO_URI) });
const methods = { PUT: "create", PATCH: "submitOp", DELETE: "del" };

createServer(async (request, response) => {
  const [, collection, id] = request.url.split("/");
  const connection = backend.connect();
  const document = connection.get(collection, id);

  try {
    const body = await json(request);
    await promisify(document.fetch).call(document);
    await promisify(document[methods[request.method]]).call(document, body);
    response.end();
  } catch (error) {
    response.writeHead(500).end(error.message);
  } finally {
    connection.close();
  }
}).listen(Number(process.env.PORT), "127.0.0.1");
