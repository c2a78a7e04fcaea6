//! Objects in memory, for tests and the simulation: deterministic, and able to inject faults.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::block_id::BlockNaming;
use crate::objects::{
    ObjectMeta, Objects, Part, Put, Room, StoreError, check_key, check_prefix, check_range, size_by_listing,
};

/// The methods of [`Objects`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// [`Objects::put_new`]
    PutNew,
    /// [`Objects::put`]
    Put,
    /// [`Objects::get`]
    Get,
    /// [`Objects::get_range`]
    GetRange,
    /// [`Objects::list_part`]
    List,
    /// [`Objects::delete`]
    Delete,
}

/// A call, as the fault hook gets it.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The number of the call, counted from 0 since the store was made.
    pub number: u64,
    /// The called method.
    pub method: Method,
    /// The key or prefix.
    pub key: &'a str,
}

/// What the hook decides for a call.
#[derive(Clone, Debug)]
pub enum Fault {
    /// The call succeeds.
    Succeed,
    /// Fails without effect.
    Before(StoreError),
    /// Takes effect, but returns an error.
    After(StoreError),
}

type Hook = Box<dyn FnMut(Call<'_>) -> Fault + Send>;

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Bytes>,
    calls: u64,
    hook: Option<Hook>,
}

/// A store in memory. Clones share their objects, so a test "reopens" a store by cloning it.
#[derive(Clone, Default)]
pub struct MemoryObjects {
    state: Arc<Mutex<State>>,
}

impl MemoryObjects {
    /// An empty store.
    pub fn new() -> Self {
        MemoryObjects::default()
    }

    /// Calls `hook` before every call from now on.
    pub fn set_hook(&self, hook: impl FnMut(Call<'_>) -> Fault + Send + 'static) {
        self.state.lock().hook = Some(Box::new(hook));
    }

    /// Removes the hook.
    pub fn clear_hook(&self) {
        self.state.lock().hook = None;
    }

    /// The number of calls so far.
    pub fn calls(&self) -> u64 {
        self.state.lock().calls
    }

    /// A copy of everything stored: what would be left if the process ended now.
    pub fn contents(&self) -> BTreeMap<String, Bytes> {
        self.state.lock().objects.clone()
    }

    /// A new store with these contents.
    pub fn holding(contents: BTreeMap<String, Bytes>) -> Self {
        let store = MemoryObjects::new();
        store.state.lock().objects = contents;
        store
    }

    fn call<T>(
        &self,
        method: Method,
        key: &str,
        effect: impl FnOnce(&mut BTreeMap<String, Bytes>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut state = self.state.lock();
        let number = state.calls;
        state.calls += 1;

        let fault = state
            .hook
            .as_mut()
            .map_or(Fault::Succeed, |hook| hook(Call { number, method, key }));
        match fault {
            Fault::Succeed => effect(&mut state.objects),
            Fault::Before(error) => Err(error),
            Fault::After(error) => effect(&mut state.objects).and(Err(error)),
        }
    }
}

fn require_object<'a>(objects: &'a BTreeMap<String, Bytes>, key: &str) -> Result<&'a Bytes, StoreError> {
    objects.get(key).ok_or_else(|| StoreError::NotFound(key.to_owned()))
}

#[async_trait]
impl Objects for MemoryObjects {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        check_key(key)?;
        self.call(Method::PutNew, key, |objects| {
            if objects.contains_key(key) {
                return Ok(Put::Exists);
            }
            objects.insert(key.to_owned(), bytes);
            Ok(Put::Created)
        })
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        check_key(key)?;
        self.call(Method::Put, key, |objects| {
            objects.insert(key.to_owned(), bytes);
            Ok(())
        })
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        check_key(key)?;
        self.call(Method::Get, key, |objects| require_object(objects, key).cloned())
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        check_key(key)?;
        self.call(Method::GetRange, key, |objects| {
            let whole = require_object(objects, key)?;
            check_range(key, &range, whole.len() as u64)?;
            Ok(whole.slice(range.start as usize..range.end as usize))
        })
    }

    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        check_prefix(prefix)?;
        self.call(Method::List, prefix, |objects| {
            let from = objects
                .range(prefix.to_owned()..)
                .take_while(|(key, _)| key.starts_with(prefix));
            Ok(from
                .filter(|(key, _)| part.admits(key))
                .map(|(key, bytes)| ObjectMeta {
                    key: key.clone(),
                    size: bytes.len() as u64,
                })
                .collect())
        })
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        check_key(key)?;
        self.call(Method::Delete, key, |objects| {
            objects.remove(key);
            Ok(())
        })
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes, _room: Room) -> Result<Put, StoreError> {
        self.put_new(key, bytes).await
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        size_by_listing(self, key).await
    }

    fn note_size(&self, _object: &ObjectMeta) {}

    async fn make_durable(&self, _key: &str) -> Result<(), StoreError> {
        Ok(())
    }

    fn bills_requests(&self, _key: &str) -> bool {
        false
    }

    fn naming(&self) -> BlockNaming {
        BlockNaming::default()
    }
}
