// Medici's book behind one route for each of its operations.
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { Book, initModels, mongoTransaction } from "medici";
import mongoose from "mongoose";

await mongoose.connect(process.env.MONGO_URI);
await initModels();

// Cached balances last minutes instead of days, so that some expire within a recording.
const book = new Book("wallets", { balanceSnapshotSec: 300 });

async function post({ memo, debit, credit, amount, meta }, session) {
  await book.entry(memo).debit(debit, amount, meta).credit(credit, amount, meta).commit({ session });
  if (session && debit.startsWith("Wallets:")) {
    await book.writelockAccounts([debit], { session });
  }
}

const routes = {
  "/balance": (query) => book.balance(query),
  "/entry": (entry) => post(entry),
  "/transaction": (entries) =>
    mongoTransaction(async (session) => {
      for (const entry of entries) {
        await post(entry, session);
      }
    }),
  "/void": ({ journal, reason }) => mongoTransaction((session) => book.void(journal, reason, { session })),
};

createServer(async (request, response) => {
  try {
    await routes[request.url](await json(request));
    response.end();
  } catch (error) {
    response.writeHead(500).end(error.message);
  }
}).listen(Number(process.env.PORT), "127.0.0.1");
