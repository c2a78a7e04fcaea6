// @ts-check
// A shop on Mongoose, with Agenda's jobs and connect-mongo's sessions. Orders and pages are written in transactions.
import { Agenda } from "agenda";
import MongoStore from "connect-mongo";
import express from "express";
import session from "express-session";
import mongoose from "mongoose";

const uri = String(process.env.MONGO_URI);
mongoose.set("transactionAsyncLocalStorage", true);
const { connection } = await mongoose.connect(uri);

/** @type {(name: string, fields: mongoose.SchemaDefinition) => mongoose.Model<any>} */
const model = (name, fields) => mongoose.model(name, new mongoose.Schema(fields, { timestamps: true }));
const { ObjectId } = mongoose.Schema.Types;
const Product = model("Product", { name: String, price: Number, stock: Number, category: String });
const Customer = model("Customer", { email: { type: String, unique: true }, address: String, lastLogin: Date });
const Order = model("Order", { customer: ObjectId, product: ObjectId, price: Number, status: String });
const Page = model("Page", { text: String, status: String });
const Version = model("Version", { page: ObjectId, text: String, status: String, latest: Boolean });
const Receipt = model("Receipt", { order: ObjectId });
await Promise.all(Object.values(mongoose.models).map((each) => each.init()));

const agenda = new Agenda({ db: { address: uri }, name: "worker" });
agenda.define("receipt", async (/** @type {import("agenda").Job} */ job) => {
  await Receipt.create(job.attrs.data);
  await job.remove();
});
agenda.define("count orders", async () => void (await Order.estimatedDocumentCount()));
await agenda.start();
await agenda.every("15 seconds", "count orders");

const app = express();
const store = MongoStore.create({ mongoUrl: uri });
app.use(express.json());
app.use(session({ store, secret: "only-for-recordings", resave: false, saveUninitialized: false }));

/** @type {(name: string, handle: (body: any, visit: any) => unknown) => void} */
const route = (name, handle) =>
  app.post(`/${name}`, async (request, response) => {
    try {
      await handle(request.body, request.session);
      response.json({});
    } catch (error) {
      response.status(500).json(String(error));
    }
  });

route("add", ({ kind, documents }) => mongoose.model(kind).insertMany(documents));
route("edit", ({ kind, ids, fields }) => mongoose.model(kind).updateMany({ _id: ids }, fields));
route("prices", ({ prices }) =>
  Product.bulkWrite(Object.entries(prices).map(([_id, price]) => ({ updateOne: { filter: { _id }, update: { price } } }))),
);

route("browse", (_, visit) => {
  visit.cart = [];
  visit.cookie.maxAge = 10_000;
});

route("login", async ({ customer }, visit) => {
  visit.customer = customer;
  visit.cookie.maxAge = 120_000;
  await Customer.updateOne({ _id: customer }, { lastLogin: new Date() });
});

route("order", async ({ customer, product }) => {
  const order = await connection.transaction(async () => {
    const { price } = await Product.findByIdAndUpdate(product, { $inc: { stock: -1 } });
    return Order.create({ customer, product, price, status: "paid" });
  });
  await agenda.now("receipt", { order: order.id });
});

route("erase", ({ customer }) =>
  connection.transaction(async () => {
    await Order.deleteMany({ customer });
    await Customer.deleteOne({ _id: customer });
  }),
);

route("revise", ({ pages, fields }) =>
  connection.transaction(async () => {
    for (const page of pages) {
      const { text, status } = await Page.findByIdAndUpdate(page, fields, { new: true });
      await Version.updateMany({ page, latest: true }, { $unset: { latest: 1 } });
      await Version.create({ page, text, status, latest: true });
    }
  }),
);

app.listen(Number(process.env.PORT), "127.0.0.1");
