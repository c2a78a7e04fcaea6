//! The installation of the production guide, with every feature at once, under load and lasting faults. The backups must advance
//! while each fault lasts, restores must equal the sources, and neither the buckets nor the daemons may grow without end.

mod faults;
mod growth;
mod installation;
mod progress;

use anyhow::{Context, Result};
use headwater_tests::bank::Business;
use headwater_tests::{TestEnvironment, Workload, WorkloadSpec};

use installation::{BANK, Installation, Sources};

/// Writes a second to the replica set. The bank and ten servers need the rest of two cores.
const RATE: u32 = 20;
const SEED: u64 = 1;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes twenty minutes on two cores"]
async fn the_installation_of_the_guide_advances_under_faults_and_stays_bounded() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let sources = Sources::start(&env).await?;
    let workload = Workload::start(&sources.set, WorkloadSpec::seeded(SEED).rate(RATE).without_ddl()).await?;
    let mut installation = Installation::start(&env, &sources).await?;

    let business = Business::default();
    let judged = async {
        let judged = judge(&mut installation).await;
        business.close();
        judged
    };
    let outcome = tokio::try_join!(
        judged,
        business.transfer(&sources.cluster, BANK, SEED),
        business.move_chunks(&sources.cluster, BANK, SEED),
    );
    outcome.with_context(|| installation.daemons.logs())?;

    workload.stop().await?;
    progress::require_standby_and_copy_equal(&installation).await
}

async fn judge(installation: &mut Installation<'_>) -> Result<()> {
    for fault in faults::ALL {
        eprintln!("── {fault:?}");
        let survived = faults::survive(installation, fault).await;
        survived.with_context(|| format!("with the fault {fault:?}"))?;
    }
    growth::require_bounds(installation).await
}
