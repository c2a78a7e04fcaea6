//! JSON Schemas of names and ids, for the documentation of the API. They are inlined in the schema of each document
//! that uses them.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use crate::{AlertKind, DataKeyId, DeploymentName, Incarnation, KeyName, MasterKeyId, ReplicaSetId, SnapshotId};

/// The pattern that [`crate::InvalidName`] describes.
const NAME: &str = "^[A-Za-z0-9_-][A-Za-z0-9._-]*$";

macro_rules! inline_schema {
    ($type:ty, $schema:expr) => {
        impl JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                $schema
            }
        }
    };
}

fn name() -> Schema {
    json_schema!({ "type": "string", "pattern": NAME, "maxLength": crate::limits::NAME_MAX_BYTES })
}

inline_schema!(DeploymentName, name());
inline_schema!(SnapshotId, name());
inline_schema!(MasterKeyId, name());
inline_schema!(KeyName, name());
inline_schema!(
    ReplicaSetId,
    json_schema!({ "type": "string", "examples": ["shop/rs0"] })
);
inline_schema!(
    DataKeyId,
    json_schema!({ "type": "string", "pattern": "^[0-9a-f]{16}$" })
);
inline_schema!(
    Incarnation,
    json_schema!({ "type": "integer", "format": "uint64", "minimum": 0 })
);

/// The kinds of this release. They have a definition of their own, so that a client can index its tables by them.
struct KnownAlertKind;

impl JsonSchema for KnownAlertKind {
    fn schema_name() -> Cow<'static, str> {
        "AlertKind".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let kinds = AlertKind::ALL
            .iter()
            .map(|(kind, meaning)| json_schema!({ "type": "string", "const": kind, "description": meaning }));
        json_schema!({
            "description": "The kinds of alerts of this release. A newer daemon may send others.",
            "oneOf": Vec::from_iter(kinds),
        })
    }
}

impl JsonSchema for AlertKind {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "AnyAlertKind".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        json_schema!({ "anyOf": [generator.subschema_for::<KnownAlertKind>(), { "type": "string" }] })
    }
}
