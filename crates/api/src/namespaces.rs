//! The databases and collections of an instant. They come from the plan of a restore, so that both always agree.

use std::collections::BTreeMap;

use headwater_model::{DeploymentName, Namespace};
use headwater_protocol::admin::{Destination, PlannedNamespace, RestoreRequest};
use headwater_protocol::error::RequestError;
use headwater_protocol::lists::{NamespaceView, Namespaces, NamespacesRequest};

use crate::restores::Restores;

impl Restores {
    /// One page of the databases or collections of an instant.
    pub async fn namespaces(
        &self,
        name: &DeploymentName,
        request: &NamespacesRequest,
    ) -> Result<Namespaces, RequestError> {
        let restore = RestoreRequest {
            replica_set: request.replica_set.clone(),
            ..RestoreRequest::everything(request.at.clone(), Destination::Archive)
        };
        let plan = self.orders(name).contents(&restore).await?;

        let all = sum_by_name(&plan.namespaces, request);
        let (namespaces, matching) = request.page.of(all, |view| view.name.as_str())?;
        Ok(Namespaces {
            at: plan.at,
            behind: plan.behind,
            matching,
            namespaces,
        })
    }
}

fn sum_by_name(collections: &[PlannedNamespace], request: &NamespacesRequest) -> Vec<NamespaceView> {
    let mut views = BTreeMap::new();
    for collection in collections {
        let database = collection.from.split('.').next().unwrap_or_default();
        if request.database.as_ref().is_some_and(|only| only != database) {
            continue;
        }

        // Users choose from this list, and a state collection of Queryable Encryption is only restored with its owner.
        let owner = Namespace::parse(&collection.from).and_then(|name| name.encrypted_owner());
        let name = match owner {
            _ if request.databases => database.to_owned(),
            Some(owner) => owner.to_string(),
            None => collection.from.clone(),
        };

        let view = views.entry(name.clone()).or_insert_with(|| NamespaceView {
            name,
            ..NamespaceView::default()
        });
        view.documents += collection.documents;
        view.bytes += collection.bytes;
        view.is_estimate |= collection.is_estimate;
    }
    views.into_values().collect()
}
