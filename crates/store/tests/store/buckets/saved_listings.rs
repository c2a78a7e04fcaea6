//! Packs and images are listed without passing the markers of deleted ones, and none is missed.

use std::sync::Arc;

use bytes::Bytes;
use headwater_host::Host;
use headwater_model::{BlockId, Epoch, Ts};
use headwater_store::blocks::Blocks;
use headwater_store::layout::prefix;
use headwater_store::objects::{Objects, Part};
use headwater_store::pack::groom::{self, Thresholds};
use headwater_store::repository::Repository;
use headwater_store::saved_listing::Extent;
use headwater_store::sealed::{DataKey, SealedObjects, Secret};

use super::service::Service;
use super::{own_environment, with_key};
use crate::fixture::{INCARNATION, replica_set};

/// It does not compress, and its pack has several chunks of encryption.
fn block(number: u8) -> Bytes {
    let mut bytes = vec![0; 100_000];
    blake3::Hasher::new().update(&[number]).finalize_xof().fill(&mut bytes);
    bytes.into()
}

async fn open(objects: &Arc<dyn Objects>, host: &Host, epoch: u64) -> Repository {
    let opened = Repository::open(objects.clone(), host, &replica_set(), Epoch(epoch)).await;
    opened.unwrap()
}

/// Writes 40 packs of one block each, and grooms all but every tenth away. Returns the ids, and the packs as they were.
async fn groomed(repository: &Repository) -> (Vec<BlockId>, Vec<(String, Bytes)>) {
    let (store, mut ids, mut packs) = (repository.blocks(), Vec::new(), Vec::new());
    for number in 0..40 {
        ids.push(store.put(block(number)).await.unwrap());
        store.flush().await.unwrap();
        let key = store.pack_of(&ids[number as usize]).unwrap();
        packs.push((key.clone(), repository.objects().get(&key).await.unwrap()));
    }
    let scan = store.begin_live_scan().await.unwrap().unwrap();
    ids.iter().step_by(10).for_each(|id| scan.mark(*id).unwrap());
    let only_dead = Thresholds {
        small_bytes: 0,
        ..Thresholds::all_dead_blocks()
    };
    let dead = groom::plan(&scan.weigh().await.unwrap(), only_dead).packs;
    scan.condemn(&dead).await.unwrap();
    assert_eq!(scan.remove(&dead).await.unwrap().len(), 36);
    store.save_listing(&[]).await.unwrap();
    (ids, packs)
}

#[tokio::test]
async fn no_listing_passes_the_packs_and_images_that_were_deleted() {
    if own_environment::ran(
        "saved_listings::no_listing_passes_the_packs_and_images_that_were_deleted",
        None,
    )
    .await
    {
        return;
    }
    let host = Host::real().unwrap();
    let service = Service::start(&host, "127.0.0.1").await;
    let plain = with_key(&service, &host).await;
    let sealed = || -> Arc<dyn Objects> {
        let key = Arc::new(DataKey::new(Secret::new([1; 32])));
        Arc::new(SealedObjects::new(plain.clone(), key, host.entropy.clone()))
    };
    let first = open(&sealed(), &host, 1).await;
    let (mut ids, _) = groomed(&first).await;
    ids.push(first.blocks().put(block(40)).await.unwrap());
    first.blocks().flush().await.unwrap();

    let (images, name) = (first.images(INCARNATION), |at| format!("{:016x}-1-1", Ts::new(at, 1).0));
    for at in 0..=40 {
        images.put(&name(at), b"manifest").await.unwrap();
        if at % 10 != 0 {
            images.delete(&name(at)).await.unwrap();
        }
    }
    let listing = images.listing(Extent::Whole).await.unwrap();
    images.save_listing(&listing, Ts::new(40, 1)).await.unwrap();

    service.take_deleted_passed();
    service.take_requests();
    let reader = Repository::open_to_read(sealed(), &host, &replica_set());
    reader.blocks().load_new_packs().await.unwrap();
    let counts = service.take_counts();
    assert_eq!((counts["LIST"], counts["GET"], counts.get("HEAD")), (1, 6, None));
    for repository in [reader, open(&sealed(), &host, 2).await] {
        for number in (0..=40).step_by(10) {
            assert_eq!(repository.blocks().get(ids[number]).await.unwrap(), block(number as u8));
        }
        let listing = repository.images(INCARNATION).listing(Extent::Recent).await.unwrap();
        assert_eq!(Vec::from_iter(listing.names()), [0, 10, 20, 30, 40].map(name));
    }
    let outline = plain.list_part("rs/", Part::Outline).await.unwrap();
    let kinds = Vec::from_iter(outline.iter().filter_map(|object| object.key.split('/').nth(3)));
    assert_eq!(kinds, ["fence", "listings", "listings"]);
    let passed = service.take_deleted_passed();
    assert!(passed < 10, "{passed}");
}

#[tokio::test]
async fn a_saved_listing_hides_no_pack() {
    if own_environment::ran("saved_listings::a_saved_listing_hides_no_pack", None).await {
        return;
    }
    let host = Host::real().unwrap();
    let service = Service::start(&host, "127.0.0.1").await;
    let objects = with_key(&service, &host).await;
    let (ids, packs) = groomed(&open(&objects, &host, 1).await).await;

    // The same owner continues, and must not use the names of the last packs again.
    let again = open(&objects, &host, 1).await;
    let later = again.blocks().put(block(40)).await.unwrap();
    again.blocks().flush().await.unwrap();
    assert!(open(&objects, &host, 2).await.blocks().contains(later));

    // A user undeletes a pack that the listing lacks, and one that it names.
    objects.delete(&packs[10].0).await.unwrap();
    let reader = Repository::open_to_read(objects.clone(), &host, &replica_set());
    assert!(reader.blocks().get(ids[10]).await.is_err());
    for (key, bytes) in [&packs[5], &packs[10]] {
        objects.put_new(key, bytes.clone()).await.unwrap();
    }
    for repository in [reader, open(&objects, &host, 3).await] {
        assert_eq!(repository.blocks().get(ids[10]).await.unwrap(), block(10));
        assert!(repository.blocks().may_lack_packs() && !repository.blocks().contains(ids[5]));
        assert_eq!(repository.blocks().get(ids[5]).await.unwrap(), block(5));
    }
    let scan = open(&objects, &host, 4).await.blocks().begin_live_scan().await;
    scan.unwrap().unwrap().mark(ids[5]).unwrap();

    // A pack that this owner has deleted stays forgotten, even if the store still lists it.
    let owner = open(&objects, &host, 5).await;
    let (key, bytes) = &packs[6];
    owner
        .blocks()
        .remove_condemned(std::slice::from_ref(key))
        .await
        .unwrap();
    objects.put_new(key, bytes.clone()).await.unwrap();
    owner.blocks().load_all_packs().await.unwrap();
    assert!(owner.blocks().contains(ids[5]) && !owner.blocks().contains(ids[6]));

    let saved = format!("{}listings/blocks", prefix(&replica_set()));
    objects.put(&saved, "damaged".into()).await.unwrap();
    assert!(open(&objects, &host, 6).await.blocks().contains(ids[5]));
}
