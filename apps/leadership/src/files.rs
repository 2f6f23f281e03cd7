//! The files that the commands read and write.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::Context;
use paxos_app::exit::{Exit, Fault};

/// A line of a CSV file: the name and the value of each column.
pub type CsvLine = Vec<(String, String)>;

/// A folder for results.
pub struct OutputFolder(PathBuf);

impl OutputFolder {
    /// Checks that these files can be written, before work that takes minutes. This also removes
    /// earlier results, in case that work is interrupted.
    pub fn prepare(folder: &Path, names: &[&str]) -> anyhow::Result<Self> {
        fs::create_dir_all(folder)
            .with_context(|| format!("cannot create the folder {}", folder.display()))?;
        let folder = OutputFolder(folder.to_owned());
        for name in names {
            folder.write(name, "")?;
            fs::remove_file(folder.0.join(name))?;
        }
        Ok(folder)
    }

    pub fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> anyhow::Result<()> {
        let path = self.0.join(name);
        fs::write(&path, contents).with_context(|| format!("cannot write {}", path.display()))
    }

    /// The names of the first line become the header.
    pub fn write_csv(&self, name: &str, lines: Vec<CsvLine>) -> anyhow::Result<()> {
        let mut writer = csv::Writer::from_writer(Vec::new());
        for (number, line) in lines.iter().enumerate() {
            if number == 0 {
                writer.write_record(line.iter().map(|(name, _)| name))?;
            }
            writer.write_record(line.iter().map(|(_, value)| value))?;
        }
        self.write(name, writer.into_inner()?)
    }
}

pub fn line<'a>(columns: impl IntoIterator<Item = (&'a str, String)>) -> CsvLine {
    columns.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Reads a file of the user, of up to `mebibytes`.
pub fn read(path: &Path, mebibytes: u64) -> Result<Vec<u8>, Fault> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take((mebibytes << 20) + 1).read_to_end(&mut bytes));
    match read {
        Ok(length) if length as u64 <= mebibytes << 20 => Ok(bytes),
        Ok(_) => Err(invalid(path, &format!("it has more than {mebibytes} MiB"))),
        Err(error) => Err(invalid(path, &error.to_string())),
    }
}

/// The error for a file of the user.
pub fn invalid(path: &Path, what: &str) -> Fault {
    Fault::new(Exit::Configuration, printable(&format!("{}: {what}", path.display())))
}

/// The text with control and direction characters escaped.
pub fn printable(text: &str) -> String {
    let escape = |character: char| match character {
        '"' | '\'' | '\\' => character.to_string(),
        _ => character.escape_debug().to_string(),
    };
    text.chars().map(escape).collect()
}
