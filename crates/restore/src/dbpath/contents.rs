//! The collections of one directory, as a server stores them: the chosen ones, and those with views, settings and versions.

use std::collections::BTreeMap;

use bson::{Document, RawDocumentBuf, doc};
use headwater_dbpath::{Definition, Seed};
use headwater_model::Namespace;
use headwater_oplog::collection::{SeriesForm, convert_series};
use headwater_point_in_time::definitions;
use headwater_point_in_time::naming::{Chosen, Item, Kind, QUERY_SHAPES};
use headwater_point_in_time::source::{PointInTimeCollection, Source, SourceError};

use crate::load::features::{Features, Release, release};
use crate::load::server_settings::{Acknowledgers, DEFAULT_CONCERN, INTERNAL, PARAMETERS, rows};
use crate::load::{portable_index, replace_nan_expiry};
use crate::rebuild::tables::TableRows;
use crate::reconcile::Written;

pub(super) fn version_collection() -> Namespace {
    Namespace::new("admin", "system.version")
}

pub(super) fn id_of(row: &Document) -> &str {
    row.get_str("_id").unwrap_or_default()
}

/// The document of `admin.system.version` with this `_id`.
pub(super) async fn version_row(source: &dyn Source, id: &str) -> Result<Option<Document>, SourceError> {
    Ok(rows(source, &version_collection())
        .await?
        .into_iter()
        .find(|row| id_of(row) == id))
}

/// The feature compatibility version of a source.
pub(super) struct Compatibility {
    /// The version. During an upgrade or downgrade this is `changing to …`, which the writer of the directory rejects.
    pub text: String,
    pub release: Release,
    row: Option<Document>,
}

impl Compatibility {
    pub async fn of(source: &dyn Source) -> Result<Compatibility, SourceError> {
        let row = version_row(source, "featureCompatibilityVersion").await?;
        let field = |name: &str| row.as_ref()?.get_str(name).ok();
        let version = field("version").unwrap_or("unknown");
        Ok(Compatibility {
            text: field("targetVersion").map_or(version.to_owned(), |target| format!("changing to {target}")),
            release: release(version).unwrap_or_default(),
            row,
        })
    }
}

/// Where the documents of a collection come from.
pub(super) enum Documents<'a> {
    /// A collection of the backup.
    Item(&'a dyn Source, &'a Item),
    /// A routing table, adapted to the new cluster.
    Table(TableRows<'a>),
    /// Documents that the restore itself has built.
    Made(Vec<RawDocumentBuf>),
}

/// One directory.
pub(super) struct Contents<'a> {
    pub seed: Option<Seed>,
    pub compatibility: &'a Compatibility,
    pub collections: BTreeMap<Namespace, (Definition, Documents<'a>)>,
    pub left_out: Vec<String>,
    pub written: Written,
}

fn encode(namespace: &Namespace, document: &Document) -> Result<RawDocumentBuf, SourceError> {
    definitions::encode(document).map_err(|detail| SourceError::malformed(namespace, detail))
}

impl<'a> Contents<'a> {
    pub fn new(seed: Option<Seed>, compatibility: &'a Compatibility) -> Result<Self, SourceError> {
        let mut contents = Contents {
            seed,
            compatibility,
            collections: BTreeMap::new(),
            left_out: Vec::new(),
            written: Written::default(),
        };
        contents.add_rows(&version_collection(), compatibility.row.clone())?;
        Ok(contents)
    }

    /// Adds a collection of the backup, with its UUID, under a name.
    pub fn add(
        &mut self,
        name: Namespace,
        data: &PointInTimeCollection,
        documents: Documents<'a>,
    ) -> Result<(), SourceError> {
        // A server does not validate the catalog on which it starts, so the options must already fit its release.
        let (mut options, _) = Features::of_release(self.compatibility.release).options(&data.options, &name);
        options.remove("uuid");

        let indexes = data
            .indexes
            .iter()
            .filter(|index| !index.contains_key("clustered"))
            .map(|index| {
                let mut index = portable_index(index);
                replace_nan_expiry(&mut index);
                encode(&name, &index)
            });

        let definition = Definition {
            namespace: name.clone(),
            uuid: data.uuid,
            options: encode(&name, &options)?,
            indexes: indexes.collect::<Result<_, _>>()?,
        };
        self.collections.insert(name, (definition, documents));
        Ok(())
    }

    /// Adds documents to a collection that is made for this directory.
    pub fn add_rows(&mut self, name: &Namespace, rows: impl IntoIterator<Item = Document>) -> Result<(), SourceError> {
        let salt = self.seed.as_ref().map_or("", |seed| &seed.name).as_bytes();
        for row in rows {
            let new = || {
                (
                    Definition::generated(&name.db, &name.coll, salt),
                    Documents::Made(Vec::new()),
                )
            };
            match self.collections.entry(name.clone()).or_insert_with(new) {
                (_, Documents::Made(made)) => made.push(encode(name, &row)?),
                _ => {
                    return Err(SourceError::malformed(
                        name,
                        "a restored collection has this name, which the server reserves",
                    ));
                }
            }
        }
        Ok(())
    }

    /// Adds what a user has chosen. `has_view` tells whether this server has the view of a time series.
    pub async fn add_chosen(
        &mut self,
        source: &'a dyn Source,
        chosen: &'a Chosen,
        has_view: &(dyn Fn(&Namespace) -> bool + Sync),
    ) -> Result<(), SourceError> {
        for item in &chosen.items {
            let to = &item.to;
            let views = Namespace::new(&item.to.db, "system.views");
            match (&item.kind, &item.data) {
                (Kind::View(view), _) => {
                    let mut row = doc! { "_id": to.to_string() };
                    row.extend(view.options());
                    self.add_rows(&views, [row])?;
                }
                (Kind::AuthSchema, _) => self.add_rows(to, version_row(source, "authSchema").await?)?,
                (Kind::Settings, _) => self.add_settings(source, to).await?,
                (kind, Some(data)) => {
                    self.add(item.to_data(), data, Documents::Item(source, item))?;
                    if *kind == Kind::TimeSeries && has_view(to) {
                        self.add_rows(&views, view_of_series(to, &data.options)?)?;
                    }
                }
                (_, None) => continue,
            }
            self.written.add_item(item, chosen);
        }
        Ok(())
    }

    /// Adds the settings in a collection of `config`, without those that would stop the new servers.
    pub async fn add_settings(&mut self, source: &dyn Source, name: &Namespace) -> Result<(), SourceError> {
        let set = Acknowledgers::untagged(self.seed.as_ref().map_or(1, |seed| seed.members.len()));
        self.written.add(name);
        for row in rows(source, name).await? {
            match set.unsatisfiable(&row) {
                Some(reason) => self.left_out.push(format!("{DEFAULT_CONCERN}: {reason}")),
                None if INTERNAL.contains(&id_of(&row)) => {}
                None => self.add_rows(name, [row])?,
            }
        }

        if name.coll == PARAMETERS {
            let queries = Namespace::new("config", QUERY_SHAPES);
            self.add_rows(&queries, rows(source, &queries).await?)?;
        }
        Ok(())
    }
}

fn view_of_series(name: &Namespace, options: &Document) -> Result<Option<Document>, SourceError> {
    let form = SeriesForm::Buckets { has_view: true };
    let series = convert_series(encode(name, options)?.as_bytes(), name, form)
        .map_err(|error| SourceError::malformed(name, error))?;
    series
        .view
        .map(|view| definitions::decode(&view))
        .transpose()
        .map_err(|error| SourceError::malformed(name, error))
}
