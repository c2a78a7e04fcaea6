//! Buckets in use: how many requests are made, with which key, and through which proxy.

mod own_environment;
mod saved_listings;
mod service;

use std::sync::Arc;
use std::time::Duration;

use crate::fixture::{INCARNATION, at, chain, replica_set, slice};
use headwater_host::Host;
use headwater_model::{Epoch, StoreUri};
use headwater_store::backend::open::{Access, StoreUris, open};
use headwater_store::backend::probe::{self, Depth, Fault};
use headwater_store::blocks::Blocks;
use headwater_store::catalog::{self, CatalogName};
use headwater_store::markers::{self, Marker};
use headwater_store::objects::{Objects, Part, StoreError};
use headwater_store::oplog_store::{MergeSettings, OplogStore, SliceError};
use headwater_store::pack::{PackSettings, PackStore};
use headwater_store::sealed::{DataKey, SealedObjects, Secret};
use headwater_testkit::conformance;
use service::{Paging, Service};

async fn opened(uri: &str, host: &Host) -> Result<Arc<dyn Objects>, StoreError> {
    let places = StoreUris::one(uri.parse().unwrap());
    open(&places, Access::Write, host).await.map(|opened| opened.objects)
}

/// A store on the simulated service, with a key in its URI; the requests for opening it are not counted.
async fn with_key(service: &Service, host: &Host) -> Arc<dyn Objects> {
    let uri = service.uri("").replace("s3://", "s3://ID:secret@");
    let objects = opened(&uri, host).await.unwrap();
    service.take_requests();
    objects
}

async fn oplog(objects: &Arc<dyn Objects>) -> Arc<OplogStore> {
    let opened = OplogStore::open(objects.clone(), "rs/shop/rs0/", &replica_set(), INCARNATION).await;
    Arc::new(opened.unwrap())
}

#[tokio::test]
async fn the_double_conforms() {
    if own_environment::ran("the_double_conforms", None).await {
        return;
    }
    let host = Host::real().unwrap();
    let service = Service::start(&host, "127.0.0.1").await;
    let uri = service.uri("").replace("s3://", "s3://ID:secret@");
    let open = move || {
        let (uri, host) = (uri.clone(), host.clone());
        Box::pin(async move { opened(&uri, &host).await }) as _
    };
    conformance::check(&open).await.unwrap();
}

#[tokio::test]
async fn a_key_that_is_renewed_in_its_file_is_used_without_a_restart() {
    if own_environment::ran("a_key_that_is_renewed_in_its_file_is_used_without_a_restart", None).await {
        return;
    }
    let host = Host::real().unwrap();
    let service = Service::start(&host, "127.0.0.1").await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials");
    let write = |id: &str| {
        let text = format!("[backup]\naws_access_key_id={id}\naws_secret_access_key=s\naws_session_token=t\n");
        std::fs::write(&file, text).unwrap();
    };
    write("FIRST");
    service.accept_only("FIRST");
    let uri = service.uri(&format!("&credentialsFile={}&profile=backup", file.display()));
    let objects = opened(&uri, &host).await.unwrap();
    objects.put("a", "x".into()).await.unwrap();

    service.accept_only("SECOND");
    let expired = objects.put("a", "y".into()).await.unwrap_err();
    assert!(expired.to_string().contains("ExpiredToken"), "{expired}");
    write("SECOND");
    tokio::time::sleep(Duration::from_millis(1100)).await;
    objects.put("a", "y".into()).await.unwrap();
    assert_eq!(service.take_requests().last().unwrap().key_id, "SECOND");
}

#[tokio::test]
async fn a_slice_costs_one_write_and_no_listing() {
    if own_environment::ran("a_slice_costs_one_write_and_no_listing", None).await {
        return;
    }
    let host = Host::real().unwrap();
    let service = Service::start(&host, "127.0.0.1").await;
    let objects = with_key(&service, &host).await;
    let store = oplog(&objects).await;
    store.begin(at(0)).await.unwrap();
    let mut frames = chain(1 + 120 + 360).into_iter();
    // For a store that bills requests, agents collect the entries of half a second.
    assert_eq!(store.tip().await.unwrap().unwrap().slice_age_ms, Some(500));
    // The first append lists the manifests.
    store.append(frames.next().unwrap()).await.unwrap();
    service.take_requests();

    // A busy minute: two slices a second.
    for frame in frames.by_ref().take(120) {
        store.append(frame).await.unwrap();
    }
    let busy = service.take_counts();
    assert_eq!(busy, [("HEAD".to_owned(), 120), ("PUT".to_owned(), 120)].into());

    // An hour of a source without writes, which adds a no-op entry every ten seconds. Once a minute a maintainer checks
    // whether slices can be merged or trimmed.
    for (n, frame) in frames.enumerate() {
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(10)).await;
        tokio::time::resume();
        store.append(frame).await.unwrap();
        if n % 6 == 0 {
            assert_eq!(store.merge_small(MergeSettings::default()).await.unwrap().slices, 0);
            assert_eq!(store.trim(at(1)).await.unwrap(), at(0));
        }
    }
    let idle = service.take_counts();
    assert_eq!(idle["PUT"], 360);
    assert!(idle["LIST"] <= 60, "{idle:?}");
    assert!(idle.values().sum::<usize>() <= 2 * 360, "{idle:?}");
    assert_eq!(oplog(&objects).await.range(), store.range());
}

#[tokio::test]
async fn no_listing_passes_the_slices_that_were_merged_or_trimmed() {
    if own_environment::ran("no_listing_passes_the_slices_that_were_merged_or_trimmed", None).await {
        return;
    }
    let host = Host::real().unwrap();
    let service = Service::start(&host, "127.0.0.1").await;
    let objects = with_key(&service, &host).await;
    let (store, mut frames) = (oplog(&objects).await, chain(1010).into_iter());
    store.begin(at(0)).await.unwrap();
    let all = MergeSettings {
        min_slices: 1,
        keep_slices: 1,
        ..MergeSettings::default()
    };
    for count in [1000, 10] {
        for frame in frames.by_ref().take(count) {
            store.append(frame).await.unwrap();
        }
        service.take_deleted_passed();
        assert!(store.merge_small(all).await.unwrap().slices > 0);
    }
    store.trim(at(2004)).await.unwrap();
    let reopened = oplog(&objects).await;
    assert_eq!(reopened.range(), store.range());
    let outline = objects.list_part("rs/", Part::Outline).await.unwrap();
    assert_eq!(outline.len(), 2, "the manifest and a segment: {outline:?}");
    let live = objects.list_part("", Part::Live).await.unwrap();
    assert!(service.take_deleted_passed() < 200);
    assert_eq!(live, objects.list("").await.unwrap());
    service.take_deleted_passed();
    reopened.remove_all().await.unwrap();
    assert_eq!(reopened.remove_all().await.unwrap(), 0);
    let passed = service.take_deleted_passed();
    assert!(passed < 200, "{passed}");
    assert_eq!(objects.list("rs/").await.unwrap(), []);
}

#[tokio::test]
async fn no_listing_passes_the_old_catalogs_and_markers_of_a_running_cluster() {
    if own_environment::ran(
        "no_listing_passes_the_old_catalogs_and_markers_of_a_running_cluster",
        None,
    )
    .await
    {
        return;
    }
    let host = Host::real().unwrap();
    let service = Service::start(&host, "127.0.0.1").await;
    let objects = with_key(&service, &host).await;
    let mut passed = 0;
    // Numbers have gaps, since the log has other entries, and other stores get markers too.
    for number in (1..=300).map(|round| round * 20) {
        service.take_deleted_passed();
        let listed = markers::list_from(&*objects, "c", number).await.unwrap();
        let (cluster, token, recoveries) = ("c".to_owned(), 7, 0);
        let marker = Marker { cluster, number, token };
        markers::write(&*objects, &marker, &listed).await.unwrap();
        let name = CatalogName {
            recoveries,
            index: number,
        };
        catalog::write(&*objects, name, &number).await.unwrap();
        passed = service.take_deleted_passed();
    }
    assert!(passed < 30, "{passed}");
    assert_eq!(markers::list(&*objects).await.unwrap().len(), 3);
    service.take_deleted_passed();
    assert_eq!(catalog::list(&*objects).await.unwrap().len(), catalog::KEPT);
    let passed = service.take_deleted_passed();
    assert!(passed < 150, "a reader that knows no number has passed {passed}");
    // The floor of another history is ahead of all catalogs.
    let foreign = "catalog-floor/00000009-0000000000000001";
    objects.put_new(foreign, "text".into()).await.unwrap();
    assert_eq!(catalog::list(&*objects).await.unwrap().len(), catalog::KEPT);
    // The control state is ahead of a store that was set back.
    assert_eq!(markers::list_from(&*objects, "c", 1 << 30).await.unwrap().len(), 3);
}

/// The writer's index is that of a daemon that was paused while another one continued.
#[tokio::test]
async fn a_slice_under_a_name_that_was_freed_is_not_acknowledged() {
    if own_environment::ran("a_slice_under_a_name_that_was_freed_is_not_acknowledged", None).await {
        return;
    }
    let host = Host::real().unwrap();
    let service = Service::start(&host, "127.0.0.1").await;
    let objects = with_key(&service, &host).await;
    let (frames, set) = (chain(20), replica_set());
    for freed_by_merging in [true, false] {
        let prefix = format!("rs/shop/rs0/{freed_by_merging}/");
        let open = || OplogStore::open(objects.clone(), &prefix, &set, INCARNATION);
        let stalled = open().await.unwrap();
        stalled.begin(at(0)).await.unwrap();
        for frame in &frames[..5] {
            stalled.append(frame.clone()).await.unwrap();
        }
        let other = open().await.unwrap();
        for frame in &frames[5..] {
            other.append(frame.clone()).await.unwrap();
        }
        let all = MergeSettings {
            segment_bytes: 1 << 20,
            min_slices: 1,
            keep_slices: 1,
            keys_of: None,
        };
        if freed_by_merging {
            assert_eq!(other.merge_small(all).await.unwrap().slices, 19);
        } else {
            assert_eq!(other.trim(at(38)).await.unwrap(), at(38));
        }
        // Other slice boundaries for the same entries, so that it is not the slice that is stored.
        let checksum = hex::encode(frames[4].checksum());
        let late = stalled.append(slice(11, 13, &checksum)).await;
        match late {
            Err(SliceError::Gap { tail }) => assert_eq!(tail.after, at(40)),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn small_sealed_packs_are_opened_with_one_listing() {
    if own_environment::ran("small_sealed_packs_are_opened_with_one_listing", None).await {
        return;
    }
    let host = Host::real().unwrap();
    let service = Service::start(&host, "127.0.0.1").await;
    let objects = with_key(&service, &host).await;
    let sealed = || -> Arc<dyn Objects> {
        let key = Arc::new(DataKey::new(Secret::new([1; 32])));
        Arc::new(SealedObjects::new(objects.clone(), key, host.entropy.clone()))
    };
    let open = |epoch| PackStore::open(sealed(), &host, "p/", Epoch(epoch), PackSettings::default());
    let store = open(1).await.unwrap();
    for n in 0..50_u8 {
        store.put(vec![n; 100].into()).await.unwrap();
        store.flush().await.unwrap();
    }
    service.take_requests();
    assert_eq!(open(2).await.unwrap().stats().packs, 50);
    let counts = service.take_counts();
    // One request looks for a saved listing.
    assert_eq!((counts["LIST"], counts["GET"]), (1, 51), "{counts:?}");
    assert!(counts["HEAD"] <= 50, "{counts:?}");
}

#[tokio::test]
async fn a_proxy_is_used_when_the_uri_names_it_and_never_for_the_keys_of_the_machine() {
    const NAME: &str = "a_proxy_is_used_when_the_uri_names_it_and_never_for_the_keys_of_the_machine";
    let host = Host::real().unwrap();
    // On another address than the service, because the requests that bypass the proxy are selected by host and not by
    // port.
    let machine = Service::start(&host, "127.0.0.2").await;
    if own_environment::ran(NAME, Some(&format!("http://{}", machine.address()))).await {
        let asked = machine.take_requests();
        assert!(
            !asked.is_empty() && asked.iter().all(|request| !request.as_proxy),
            "{asked:?}"
        );
        return;
    }
    let service = Service::start(&host, "127.0.0.1").await;
    let proxy = Service::start(&host, "127.0.0.1").await;
    let uri = service.uri(&format!("&proxy=http://user:hunter2@{}", proxy.address()));
    let objects = opened(&uri, &host).await.unwrap();
    objects.put("a", "x".into()).await.unwrap();
    let asked = proxy.take_requests();
    assert!(
        asked
            .iter()
            .all(|request| request.as_proxy && request.key_id == "MACHINE"),
        "{asked:?}"
    );
    assert!(!asked.is_empty() && service.take_requests().is_empty());

    proxy.accept_only("ANOTHER");
    let refused = objects.put("a", "x".into()).await.unwrap_err().to_string();
    let place: StoreUri = uri.parse().unwrap();
    assert!(refused.contains("ExpiredToken"), "{refused}");
    assert!(!format!("{refused} {place} {place:?}").contains("hunter2"));
}

#[tokio::test]
async fn a_container_that_is_not_there_is_named_as_the_reason() {
    if own_environment::ran("a_container_that_is_not_there_is_named_as_the_reason", None).await {
        return;
    }
    let host = Host::real().unwrap();
    let service = Service::start(&host, "127.0.0.1").await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("key");
    std::fs::write(&file, "c2VjcmV0\n").unwrap();
    let address = service.address();
    let azure = format!(
        "az://missing/p?account=corp&keyFile={}&endpoint=http://{address}",
        file.display()
    );
    let amazon = format!("s3://ID:secret@missing/p?endpoint=http://{address}");
    for uri in [azure, amazon] {
        let refused = opened(&uri, &host).await.map(drop).unwrap_err();
        assert!(refused.to_string().contains("the bucket does not exist"), "{refused}");
    }
}

#[tokio::test]
async fn a_listing_that_is_cut_off_is_continued_or_fails() {
    if own_environment::ran("a_listing_that_is_cut_off_is_continued_or_fails", None).await {
        return;
    }
    let host = Host::real().unwrap();
    let service = Service::start(&host, "127.0.0.1").await;
    let objects = with_key(&service, &host).await;
    for n in 0..8 {
        for key in [format!("d{n}-file"), format!("d{n}/a"), format!("d{n}/b")] {
            objects.put(&key, "x".into()).await.unwrap();
        }
    }

    for (part, count) in [(Part::All, 24), (Part::After("d1/a"), 19), (Part::Live, 24)] {
        service.page_by(Paging::Token);
        let complete = objects.list_part("", part).await.unwrap();
        assert_eq!(complete.len(), count);

        service.page_by(Paging::Cut);
        assert_eq!(objects.list_part("", part).await.unwrap(), complete);

        for paging in [Paging::CutFromStart, Paging::CutUnordered] {
            service.page_by(paging);
            let error = objects.list_part("", part).await.unwrap_err();
            assert!(matches!(error, StoreError::Unavailable { .. }), "{error}");
            assert!(error.to_string().contains("cuts a listing off"), "{error}");
        }
    }
}

#[tokio::test]
async fn the_regular_probe_takes_four_requests_and_adds_no_versions() {
    if own_environment::ran("the_regular_probe_takes_four_requests_and_adds_no_versions", None).await {
        return;
    }
    let host = Host::real().unwrap();
    let service = Service::start(&host, "127.0.0.1").await;
    let objects = with_key(&service, &host).await;
    probe::run(&*objects, Depth::Light, &host).await.unwrap();
    let versions = service.versions();
    service.take_requests();

    let verdict = probe::run(&*objects, Depth::Light, &host).await.unwrap();
    assert!(verdict.fault.is_none() && verdict.hindrance.is_none(), "{verdict:?}");
    assert_eq!(service.versions(), versions);
    let kinds = Vec::from_iter(service.take_requests().into_iter().map(|request| request.kind));
    assert_eq!(kinds, ["HEAD", "PUT", "HEAD", "LIST"]);
}

#[tokio::test]
async fn every_probe_finds_listings_that_lag() {
    if own_environment::ran("every_probe_finds_listings_that_lag", None).await {
        return;
    }
    let host = Host::real().unwrap();
    let service = Service::start(&host, "127.0.0.1").await;
    let objects = with_key(&service, &host).await;

    service.list_nothing();
    for depth in [Depth::Light, Depth::Full] {
        let verdict = probe::run(&*objects, depth, &host).await.unwrap();
        assert_eq!(verdict.fault, Some(Fault::Unlisted));
    }

    // The store still opens.
    with_key(&service, &host).await;
}
