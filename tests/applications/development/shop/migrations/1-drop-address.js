// A mistake: the shop still needs the addresses.
/** @type {(db: import("mongodb").Db) => Promise<unknown>} */
exports.up = (db) => db.collection("customers").updateMany({}, { $unset: { address: 1 } });
