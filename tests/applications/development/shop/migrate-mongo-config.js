module.exports = {
  mongodb: { url: process.env.MONGO_URI },
  migrationsDir: "migrations",
  changelogCollectionName: "changelog",
};
