//! Writes a man page for each command, from its help.

use std::fs::File;
use std::io;
use std::path::Path;

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use headwater_client::failure::{Outcome, file_error};

/// Writes the pages of the program and all its commands to a folder.
pub fn write(program: Command, dir: &Path) -> Outcome {
    let mut program = program.disable_help_subcommand(true);
    program.build();
    pages(&program, dir).map_err(|error| file_error("write to", dir, &error))
}

fn pages(command: &Command, dir: &Path) -> io::Result<()> {
    let page = Man::new(command.clone()).source(concat!("Headwater ", env!("CARGO_PKG_VERSION")));
    let mut file = File::create(dir.join(page.get_filename()))?;
    page.render(&mut file)?;

    if let Some(examples) = command.get_before_help() {
        let mut section = Roff::new();
        section.control("SH", ["EXAMPLES"]).control("nf", []);
        for line in examples.to_string().lines().skip(1) {
            section.text([roman(line)]);
        }
        section.control("fi", []).to_writer(&mut file)?;
    }

    command
        .get_subcommands()
        .filter(|subcommand| !subcommand.is_hide_set())
        .try_for_each(|subcommand| pages(subcommand, dir))
}
