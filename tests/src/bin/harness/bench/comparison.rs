//! Lets several builds of Headwater take turns, and compares their figures round by round.

use std::path::PathBuf;

use anyhow::{Context, Result};
use headwater_tests::{Headwater, TestEnvironment};

use super::initial_sync::ROUNDS;
use super::report::{row, spread};

/// A build that is measured.
pub struct Program {
    pub name: String,
    /// `None` for the program that all other benchmarks measure.
    path: Option<PathBuf>,
}

impl Program {
    /// The programs in `HEADWATER_BENCH_OTHERS`, which has `PATH` or `NAME=PATH` for each, separated by colons.
    pub fn others() -> Vec<Program> {
        let list = std::env::var("HEADWATER_BENCH_OTHERS").unwrap_or_default();
        let parse = |item: &str| {
            let (name, path) = item.split_once('=').unwrap_or((item, item));
            Program {
                name: name.to_owned(),
                path: Some(path.into()),
            }
        };
        list.split_terminator(':').map(parse).collect()
    }

    /// The others, and then the measured program.
    pub fn all() -> Vec<Program> {
        let name = std::env::var("HEADWATER_BENCH_NAME").unwrap_or_else(|_| "this build".to_owned());
        let mut all = Program::others();
        all.push(Program { name, path: None });
        all
    }

    /// A daemon and an agent of this program, not started yet.
    pub fn headwater(&self, env: &TestEnvironment) -> Result<Headwater> {
        let mut headwater = env.headwater()?;
        if let Some(path) = &self.path {
            headwater.run_binary(path);
        }
        Ok(headwater)
    }
}

/// How often the programs take turns.
pub fn rounds() -> Result<usize> {
    let rounds = std::env::var("HEADWATER_BENCH_ROUNDS").map_or(Ok(ROUNDS), |text| text.parse());
    rounds.context("HEADWATER_BENCH_ROUNDS is not a number")
}

/// What one program has measured for one figure, with a value for each round.
struct Series {
    figure: String,
    unit: &'static str,
    program: String,
    values: Vec<f64>,
}

/// The figures of all programs, in the order in which they were first measured.
#[derive(Default)]
pub struct Comparison {
    series: Vec<Series>,
}

impl Comparison {
    /// Adds the value of one round.
    pub fn add(&mut self, figure: &str, program: &Program, value: f64, unit: &'static str) {
        let is_same_figure = |series: &Series| series.figure == figure && series.unit == unit;
        let known = self
            .series
            .iter_mut()
            .find(|series| is_same_figure(series) && series.program == program.name);
        if let Some(series) = known {
            series.values.push(value);
            return;
        }

        let last_of_figure = self.series.iter().rposition(is_same_figure);
        let position = last_of_figure.map_or(self.series.len(), |last| last + 1);
        let series = Series {
            figure: figure.to_owned(),
            unit,
            program: program.name.clone(),
            values: vec![value],
        };
        self.series.insert(position, series);
    }

    /// Prints a row for each figure and program. Later programs are also compared with the first one.
    pub fn print(&self) {
        for programs in self
            .series
            .chunk_by(|one, next| one.figure == next.figure && one.unit == next.unit)
        {
            let first = &programs[0];
            for series in programs {
                let mut text = spread(series.values.clone(), series.unit);
                if series.program != first.program {
                    let ratios = series.values.iter().zip(&first.values).map(|(own, other)| own / other);
                    text += &format!(" = {}", spread(ratios.collect(), &format!("× {}", first.program)));
                }
                row(&format!("{}: {}", series.figure, series.program), text);
            }
        }
    }
}
