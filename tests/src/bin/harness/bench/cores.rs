//! How many cores a sync and a restore keep busy, on an emulated machine; see `many_cores.c`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use headwater_model::Ts;
use headwater_tests::corpus::Shape;
use headwater_tests::opened::output_of;
use headwater_tests::{Headwater, ReplicaSet, TestEnvironment, usage};

use super::comparison::{Comparison, Program, rounds};
use super::initial_sync::{content_of_dump, content_of_source, remove, sync};
use super::report::{now, row, timed};
use super::{own, written_source};

const CORES: u32 = 16;
const STEPS: [&str; 3] = [
    "initial sync",
    "restore to a dump directory",
    "restore to a data directory",
];

/// What a step has taken.
#[derive(Clone, Copy)]
struct Taken {
    seconds: f64,
    processor_seconds: f64,
}

impl Taken {
    /// An emulated core takes [`CORES`] seconds for one second of processor time.
    fn cores_in_use(self) -> f64 {
        self.processor_seconds * f64::from(CORES) / self.seconds
    }
}

/// Measures the user's data if there is any, and otherwise several collections and a single one.
pub async fn measure(scale: f64) -> Result<()> {
    if std::env::var_os(written_source::OWN_DATA).is_some() {
        let env = TestEnvironment::new().await?;
        return measure_source(&env, &written_source::start_own(&env, own::CACHE_MIB).await?).await;
    }

    // At the same scale, the single collection would have half of the bytes.
    for (shape, scale) in [(Shape::Company, scale), (Shape::OneLarge, 2.0 * scale)] {
        let env = TestEnvironment::new().await?;
        measure_source(&env, &written_source::start(&env, shape, scale).await?).await?;
    }
    Ok(())
}

async fn measure_source(env: &TestEnvironment, source: &ReplicaSet) -> Result<()> {
    let emulator = compile_emulator(env)?;
    source.mark("filled").await?;
    let content = content_of_source(source).await?;

    let mut figures = Comparison::default();
    for _ in 0..rounds()? {
        for program in Program::all() {
            let real = steps(program.headwater(env)?, source, content).await?;
            let slowed = program
                .headwater(env)?
                .with_env("LD_PRELOAD", &emulator.to_string_lossy());
            let emulated = steps(slowed, source, content).await?;

            for ((step, real), emulated) in STEPS.into_iter().zip(real).zip(emulated) {
                let processor = format!("{step}, processor time");
                let growth = emulated.processor_seconds / real.processor_seconds;
                figures.add(step, &program, emulated.cores_in_use(), "cores in use");
                figures.add(step, &program, emulated.seconds, "s on emulated cores");
                figures.add(step, &program, real.seconds, "s on the real cores");
                figures.add(&processor, &program, emulated.processor_seconds, "s on emulated cores");
                figures.add(&processor, &program, growth, "× that on the real cores");
            }
        }
    }
    figures.print();

    let sample = sample_of(env, source).await?;
    let real = control(&sample, Path::new("")).await?;
    let emulated = control(&sample, &emulator).await?;
    let growth = emulated.processor_seconds / real.processor_seconds;
    let cores = emulated.cores_in_use();
    row(
        &format!("control: zstd -T{CORES}"),
        format!("{cores:.1} cores in use; processor time {growth:.2} × that on the real cores"),
    );
    Ok(())
}

fn compile_emulator(env: &TestEnvironment) -> Result<PathBuf> {
    let code = env.path().join("many_cores.c");
    let library = code.with_extension("so");
    std::fs::write(&code, include_str!("many_cores.c"))?;
    xtask::preload::compile(&code, &[&format!("CORES={CORES}")], &library)?;
    Ok(library)
}

/// Runs the [`STEPS`], and compares the dump with the `content` of the source.
async fn steps(mut headwater: Headwater, source: &ReplicaSet, content: u128) -> Result<[Taken; STEPS.len()]> {
    let (first, [seconds, processor_seconds, ..]) = sync(&mut headwater, source).await?;
    let synced = Taken {
        seconds,
        processor_seconds,
    };

    let dump = headwater.folder().join("dump");
    let dumped = restore(&mut headwater, first, "--to-dir", &dump).await?;
    ensure!(
        content_of_dump(&dump)? == content,
        "the restore differs from the source"
    );
    std::fs::remove_dir_all(dump)?;

    let data = headwater.folder().join("restored");
    let written = restore(&mut headwater, first, "--skip-space-check --to-dbpath", &data).await?;
    remove(headwater)?;
    Ok([synced, dumped, written])
}

/// The processor time is that of daemon and command together.
async fn restore(headwater: &mut Headwater, at: Ts, options: &str, to: &Path) -> Result<Taken> {
    let daemon = headwater.daemon()?.id();
    let processor_seconds = || anyhow::Ok(usage::processor_seconds(daemon)? + usage::children_seconds()?);

    let before = processor_seconds()?;
    let (_, seconds) = timed(
        headwater,
        &format!("restore bench --at {at} {options} {}", to.display()),
    )
    .await?;
    Ok(Taken {
        seconds,
        processor_seconds: processor_seconds()? - before,
    })
}

/// A file with 300 MB of the source's files.
async fn sample_of(env: &TestEnvironment, source: &ReplicaSet) -> Result<PathBuf> {
    let sample = env.path().join("sample");
    let data = source.member(0).data();
    let script = r#"cat "$0"/collection*.wt | head -c 300000000 >"$1""#;
    output_of(
        Command::new("sh"),
        &["-c", script, &data.to_string_lossy(), &sample.to_string_lossy()],
    )
    .await?;
    Ok(sample)
}

/// Compresses the sample with a program that is known to scale. An empty `preloaded` leaves it the real cores.
async fn control(sample: &Path, preloaded: &Path) -> Result<Taken> {
    let mut zstd = Command::new("zstd");
    zstd.env("LD_PRELOAD", preloaded).arg(sample);

    let before = usage::children_seconds()?;
    let began = now();
    output_of(
        zstd,
        &["-5", "-B4M", &format!("-T{CORES}"), "--quiet", "-o", "/dev/null"],
    )
    .await?;
    Ok(Taken {
        seconds: began.elapsed().as_secs_f64(),
        processor_seconds: usage::children_seconds()? - before,
    })
}
