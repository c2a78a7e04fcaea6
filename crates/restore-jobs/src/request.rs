//! Which collections and accounts a request selects, and how they are written.

use headwater_cluster::Level;
use headwater_model::Feature;
use headwater_point_in_time::naming::{Accounts, Chosen, Selection, choose};
use headwater_point_in_time::source::{Source, Views, views};
use headwater_point_in_time::{accounts, rules, search};
use headwater_protocol::admin::{Destination, RestoreRequest};
use headwater_protocol::error::RequestError;
use headwater_restore::dump::expressible;
use headwater_restore::expiry::without_expiry;
use headwater_restore::load::Settings;

/// Checks a request, and returns its selection of names.
pub fn selection(request: &RestoreRequest) -> Result<Selection, RequestError> {
    if let Destination::Dbpath(topology) = &request.to {
        headwater_restore::dbpath::check(topology).map_err(RequestError::invalid)?;
    }
    if request.verify && request.to == Destination::Archive {
        let message = "`verify` needs a server that reads the data back, and an archive has none: restore to a server or a data directory";
        return Err(RequestError::invalid(message));
    }
    check_skipping(request)?;
    rules::check(request).map_err(RequestError::invalid)?;

    let selection = Selection::new(&request.include, &request.rename, request.with_users)
        .and_then(|selection| selection.without(&request.exclude))
        .map_err(RequestError::invalid)?
        // A new cluster gets its settings with its routing tables.
        .with_settings(request.with_settings || request.to.new_cluster().is_some());
    Ok(if request.all_users {
        selection.with_accounts(Accounts::All)
    } else {
        selection
    })
}

fn check_skipping(request: &RestoreRequest) -> Result<(), RequestError> {
    if !request.skip_collections {
        return Ok(());
    }

    let message = if !(request.with_users || request.all_users || request.with_settings) {
        "--skip-collections alone would restore nothing; add --with-users or --with-settings"
    } else if matches!(request.to, Destination::Cluster(_) | Destination::Dbpath(_)) {
        "--skip-collections adds to a running server, or writes a dump; pass --to-uri or --to-archive"
    } else if request.rules.is_some() || request.verify {
        "--filter, --rules and --verify apply only to collections; omit them with --skip-collections"
    } else {
        return Ok(());
    };
    Err(RequestError::invalid(message))
}

/// The parts of the source that are restored, and their new names.
pub async fn chosen(source: &dyn Source, request: &RestoreRequest) -> Result<Chosen, RequestError> {
    chosen_by(source, request, selection(request)?).await
}

/// The same with a selection that the caller has adjusted.
pub async fn chosen_by(
    source: &dyn Source,
    request: &RestoreRequest,
    selection: Selection,
) -> Result<Chosen, RequestError> {
    let selection = selection.within(source.filter());
    let Views {
        views,
        unreadable,
        lost,
    } = views(source).await?;
    let collections = source.collections();
    for (db, error) in lost {
        let names: Vec<_> = collections
            .iter()
            .map(|collection| collection.namespace.clone())
            .collect();
        if selection.may_include_views_of(&db, &names) {
            return Err(error.into());
        }
    }

    let chosen = choose(collections, views, &selection);
    let mut chosen = chosen.map_err(RequestError::invalid)?;
    let unreadable = unreadable.iter().filter(|view| selection.includes(view));
    chosen
        .left_out
        .extend(unreadable.map(|view| format!("view {view}: its stored definition is not that of a view")));

    accounts::resolve(source, &mut chosen).await?;
    search::choose(source, &mut chosen).await?;
    if request.skip_collections {
        chosen.skip_collections();
    }

    // Only a restore to a running server creates search indexes.
    let reason = match request.to {
        Destination::Uri(_) => None,
        Destination::Archive => Some("a dump cannot hold it"),
        Destination::Cluster(_) => Some("only a mongos can create it"),
        Destination::Dbpath(_) => {
            Some("`headwater build-indexes DIR --to-uri URI` creates it once the server has a mongot")
        }
    };
    if let Some(reason) = reason {
        for index in &chosen.search_indexes {
            chosen.left_out.push(format!("{index}: {reason}"));
        }
    }

    if request.to == Destination::Archive {
        chosen = expressible(chosen);
    }
    Ok(if request.no_expiry {
        without_expiry(chosen)
    } else {
        chosen
    })
}

/// How a request is loaded into a server. Any node of the cluster may take the restore over, so its `level` counts.
pub fn load_settings(request: &RestoreRequest, source_version: &str, level: Level) -> Settings {
    Settings {
        drop: request.drop,
        reads_back: request.verify,
        sets_aside: level.has(Feature::ReplaceByRename),
        takes_mongos: level.has(Feature::RestoresThroughMongos),
        allow_older_target: request.allow_older_target,
        // A node of the first release has no field for what was left out.
        leaves_out: level.has(Feature::RestoreOmissions),
        ..Settings::new(source_version)
    }
}
