//! Tells what users have made from what belongs to the server. Pure.

use headwater_model::Namespace;
use headwater_point_in_time::naming::Namespaces;

use crate::replay::Event;

/// Whether the documents of a collection are the definitions of views.
pub(crate) fn holds_views(name: &Namespace) -> bool {
    name.coll == "system.views"
}

pub(crate) fn holds_accounts_or_views(name: &Namespace) -> bool {
    match name.db.as_str() {
        "admin" => ["system.users", "system.roles"].contains(&name.coll.as_str()),
        "config" | "local" => false,
        _ => holds_views(name),
    }
}

/// Whether a change is about something that users have made, and not the server.
pub(crate) fn concerns_user_data(event: &Event) -> bool {
    event.is_in(&Namespaces::OfUsers) || holds_accounts_or_views(&event.namespace)
}
