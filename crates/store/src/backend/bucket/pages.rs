//! Where the next page of a listing starts.
//!
//! Some services cut a listing off without the token for its next page. The client library reads only that token, and would
//! take such a page for the last one, so that every later object would count as lost.

use object_store::ListResult;
use object_store::list::{PaginatedListOptions, PaginatedListResult};

/// Marks an answer which says that its listing has more names.
#[derive(Clone, Copy, Debug)]
pub struct Truncated;

impl Truncated {
    /// The mark for the answer to a request with this query. Azure has no such field: there, only the token tells.
    pub fn of(query: &str, body: &[u8]) -> Option<Truncated> {
        if !query.contains("list-type=2") {
            return None;
        }

        let body = String::from_utf8_lossy(body);
        let (_, value) = body.split_once("<IsTruncated>")?;
        value.trim_start().starts_with(['t', 'T', '1']).then_some(Truncated)
    }
}

/// A listing has more names, and no request is sure to return all of them.
#[derive(Debug, thiserror::Error)]
#[error(
    "the service cuts a listing off, and continues it neither by a token nor after its last name: ask the provider to \
     fix the pagination of ListObjectsV2, or copy the bucket to another service"
)]
pub struct CutOff;

/// The request that follows `request`; `None` if its page was the last.
pub fn next(request: PaginatedListOptions, page: &PaginatedListResult) -> Result<Option<PaginatedListOptions>, CutOff> {
    let page_token = page.page_token.clone().filter(|token| !token.is_empty());
    if page_token.is_none() && page.result.extensions.get::<Truncated>().is_none() {
        return Ok(None);
    }
    if page_token.is_some() && page_token != request.page_token {
        return Ok(Some(PaginatedListOptions { page_token, ..request }));
    }

    // The page is truncated, and has no new token: continue after its last name.
    let offset = Some(last_name(&page.result)?);
    if offset <= request.offset {
        return Err(CutOff);
    }
    Ok(Some(PaginatedListOptions {
        offset,
        page_token: None,
        ..request
    }))
}

/// The name up to which a page is complete. An unordered page has none.
fn last_name(page: &ListResult) -> Result<String, CutOff> {
    let mut objects = Vec::from_iter(page.objects.iter().map(|object| object.location.to_string()));
    let mut directories = Vec::from_iter(page.common_prefixes.iter().map(|path| format!("{path}/")));
    if !objects.is_sorted() || !directories.is_sorted() {
        return Err(CutOff);
    }
    objects.pop().max(directories.pop()).ok_or(CutOff)
}
