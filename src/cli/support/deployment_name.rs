//! Names of a deployment or of one of its replica sets, as users type them.

use std::str::FromStr;

use headwater_client::client::Client;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_model::DeploymentName;
use headwater_model::readable::some_of;
use headwater_protocol::admin::DeploymentView;

/// What the user has named: a deployment as `NAME`, or one of its replica sets as `NAME/MEMBER`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    /// The deployment.
    pub deployment: DeploymentName,
    /// One of its replica sets, if one was named.
    pub member: Option<String>,
}

impl FromStr for Named {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (deployment, member) = match text.split_once('/') {
            Some((deployment, member)) => (deployment, Some(member.to_owned())),
            None => (text, None),
        };
        let deployment = DeploymentName::new(deployment).map_err(|error| error.to_string())?;
        if member.as_deref() == Some("") {
            return Err("the replica set is missing after the slash".to_owned());
        }
        Ok(Named { deployment, member })
    }
}

/// The deployment that was named, or the only one there is. Commands that delete something do not use this: there the user
/// must type the name.
pub async fn or_only(client: &Client, given: Option<DeploymentName>) -> Outcome<DeploymentName> {
    match given {
        Some(name) => Ok(name),
        None => {
            let views: Vec<DeploymentView> = client.get("/api/v1/deployments").await?;
            only(views.into_iter().map(|view| view.name).collect())
        }
    }
}

/// Adds the names of the deployments to the error about an unknown one. The daemon lists only those that the key covers.
pub async fn list_if_unknown(client: &Client, outcome: Outcome) -> Outcome {
    let error = match outcome {
        Err(error) if error.help.is_none() && error.message.starts_with("there is no deployment ") => error,
        other => return other,
    };

    let views: Vec<DeploymentView> = client.get("/api/v1/deployments").await.unwrap_or_default();
    if views.is_empty() {
        return Err(error);
    }
    let names = some_of(views.iter().map(|view| &view.name), views.len());
    Err(error.help(format!("these exist: {names}")))
}

fn only(names: Vec<DeploymentName>) -> Outcome<DeploymentName> {
    match names.as_slice() {
        [only] => Ok(only.clone()),
        [] => {
            let error = CommandError::new(Exit::NotFound, "no deployment is protected yet");
            Err(error.help("add one with `headwater deployment add NAME --uri URI`"))
        }
        several => {
            let names: Vec<&str> = several.iter().map(DeploymentName::as_str).collect();
            let message = format!("there are {} deployments: {}", names.len(), names.join(", "));
            Err(CommandError::new(Exit::Usage, message).help("specify one of them"))
        }
    }
}

impl Named {
    /// Like [`or_only`], for commands that also take one replica set of a deployment.
    pub async fn or_only(client: &Client, given: Option<Named>) -> Outcome<Named> {
        match given {
            Some(named) => Ok(named),
            None => Ok(Named {
                deployment: or_only(client, None).await?,
                member: None,
            }),
        }
    }

    /// The `replica_set` of each request that a command must send: the named one, or every member of a sharded cluster. For a
    /// deployment with a single replica set it is `[None]`: one request that names no set.
    pub async fn members(&self, client: &Client) -> Outcome<Vec<Option<String>>> {
        self.members_with(client, true).await
    }

    /// Like [`Named::members`], without the shards that have left the cluster.
    pub async fn present_members(&self, client: &Client) -> Outcome<Vec<Option<String>>> {
        self.members_with(client, false).await
    }

    async fn members_with(&self, client: &Client, with_removed: bool) -> Outcome<Vec<Option<String>>> {
        if self.member.is_some() {
            return Ok(vec![self.member.clone()]);
        }
        let view: DeploymentView = client.get(&format!("/api/v1/deployments/{}", self.deployment)).await?;
        Ok(match view.replica_sets.len() {
            0 | 1 => vec![None],
            _ => view
                .replica_sets
                .iter()
                .filter(|set| with_removed || !set.removed)
                .map(|set| Some(set.name.set().to_owned()))
                .collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_be_left_out_where_there_is_one_deployment() {
        let names = |names: &[&str]| names.iter().map(|name| name.parse().unwrap()).collect();
        assert_eq!(only(names(&["shop"])).unwrap().as_str(), "shop");
        assert_eq!(only(names(&[])).unwrap_err().exit, Exit::NotFound);
        let several = only(names(&["blog", "shop"])).unwrap_err();
        assert_eq!(several.exit, Exit::Usage);
        assert_eq!(several.message, "there are 2 deployments: blog, shop");
    }

    #[test]
    fn a_deployment_or_one_member_of_it_is_named() {
        assert_eq!("shop".parse::<Named>().unwrap().member, None);
        assert_eq!("shop/sh1".parse::<Named>().unwrap().member.as_deref(), Some("sh1"));
        for wrong in ["", "/rs1", "shop/", "a b"] {
            assert!(wrong.parse::<Named>().is_err(), "{wrong:?}");
        }
    }
}
