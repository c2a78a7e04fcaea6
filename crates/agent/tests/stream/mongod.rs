//! Genuine servers, each in a directory that ends with the test.

use std::ops::{Deref, DerefMut};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use bson::doc;
use headwater_testkit::{MongodSpec, ReplicaSetSpec};
use mongodb::Client;
use tempfile::TempDir;

/// A replica set and its directory.
pub struct ReplicaSet {
    set: headwater_testkit::ReplicaSet,
    _folder: TempDir,
}

impl ReplicaSet {
    /// Starts so many members with these arguments, and waits for a primary.
    pub async fn start(members: usize, arguments: &[&str]) -> ReplicaSet {
        let mongod = MongodSpec::default().arguments(arguments);
        ReplicaSet::start_with(ReplicaSetSpec {
            members,
            mongod,
            ..ReplicaSetSpec::single()
        })
        .await
    }

    pub async fn start_with(spec: ReplicaSetSpec) -> ReplicaSet {
        let folder = TempDir::new().unwrap();
        let set = headwater_testkit::ReplicaSet::start(spec.not_replayable(), folder.path()).await;
        ReplicaSet {
            set: set.unwrap(),
            _folder: folder,
        }
    }

    /// Starts one member that requires a login, with a user `root` whose password is `root`. Its key file is
    /// written into `folder`.
    pub async fn start_guarded(folder: &std::path::Path) -> ReplicaSet {
        let key_file = folder.join("key");
        std::fs::write(&key_file, "aGVhZHdhdGVyaGVhZHdhdGVy").unwrap();
        std::fs::set_permissions(&key_file, PermissionsExt::from_mode(0o600)).unwrap();
        let set = ReplicaSet::start(1, &["--keyFile", key_file.to_str().unwrap()]).await;
        // A client on the same machine may create the first user (the localhost exception).
        let root = doc! { "createUser": "root", "pwd": "root", "roles": ["root"] };
        set.client().database("admin").run_command(root).await.unwrap();
        set
    }

    /// Kills a member for good.
    pub fn kill(&mut self, member: usize) {
        self.member_mut(member).kill().unwrap();
    }

    /// Kills a member and starts it again.
    pub async fn crash(&mut self, member: usize) {
        self.member_mut(member).kill().unwrap();
        self.member_mut(member).start_again().await.unwrap();
    }
}

impl Deref for ReplicaSet {
    type Target = headwater_testkit::ReplicaSet;

    fn deref(&self) -> &Self::Target {
        &self.set
    }
}

impl DerefMut for ReplicaSet {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.set
    }
}

pub async fn client(uri: &str) -> Client {
    Client::with_uri_str(uri).await.unwrap()
}

/// Waits until a condition is true; fails after two minutes.
pub async fn until<F: AsyncFnMut() -> bool>(what: &str, mut so: F) {
    for _ in 0..1200 {
        if so().await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("waited in vain: {what}");
}
