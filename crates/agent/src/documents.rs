//! Documents that the service requests, for an initial sync or for a comparison.

use bson::{RawArrayBuf, RawDocument, RawDocumentBuf, Timestamp, rawdoc};
use headwater_model::{CollectionUuid, Optime, Ts};
use headwater_protocol::frame::{self, FrameKind};
use headwater_protocol::slices::DocumentsHeader;

use crate::context::{StreamContext, StreamError};
use crate::slicer::ClosedSlice;

/// Sends one frame of the answer to a request; [`DocumentsHeader`] explains the arguments.
pub(crate) async fn send(
    ctx: &StreamContext,
    request: u64,
    collection: CollectionUuid,
    observed: Optime,
    slice: ClosedSlice,
    more: bool,
) -> Result<(), StreamError> {
    let header = DocumentsHeader {
        replica_set: ctx.set.clone(),
        incarnation: ctx.incarnation,
        request,
        collection,
        observed,
        count: slice.count,
        more,
    };

    let frame = ctx
        .host
        .blocking(move || frame::seal(FrameKind::Documents, &header, &slice.payload))
        .await;
    let frame = frame.map_err(|error| StreamError::Reopen(format!("documents cannot be framed: {error}")))?;

    ctx.service.documents(&ctx.set, frame).await?;
    Ok(())
}

/// The read concern for documents as of a cluster time, or else as a majority has them.
pub(crate) fn read_concern(at: Option<Ts>) -> RawDocumentBuf {
    match at {
        Some(at) => rawdoc! { "level": "snapshot", "atClusterTime": Timestamp::from(at) },
        None => rawdoc! { "level": "majority" },
    }
}

/// The requested `_id` values, which come as hexadecimal BSON documents.
pub(crate) fn ids(requested: &[String]) -> Result<RawArrayBuf, String> {
    let mut ids = RawArrayBuf::new();
    for text in requested {
        let bytes = hex::decode(text).map_err(|error| error.to_string())?;
        let document = RawDocument::from_bytes(&bytes).map_err(|error| error.to_string())?;
        let id = document
            .get("_id")
            .map_err(|error| error.to_string())?
            .ok_or("a requested id has no field _id")?;
        ids.push(id);
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bson::doc;

    #[test]
    fn ids_are_taken_byte_by_byte_from_the_request() {
        let hex = |document: bson::Document| hex::encode(bson::serialize_to_vec(&document).unwrap());
        let ids = ids(&[hex(doc! { "_id": 5_i64 }), hex(doc! { "_id": { "a": "x" } })]).unwrap();
        let back: Vec<bson::Bson> = ids
            .into_iter()
            .map(|id| bson::Bson::try_from(id.unwrap()).unwrap())
            .collect();
        assert_eq!(back, [bson::Bson::Int64(5), bson::Bson::Document(doc! { "a": "x" })]);
    }
}
