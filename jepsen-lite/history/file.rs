//! Reads and writes history files. A file contains a header line, one line per operation or fault,
//! and a trailer line that marks the file as complete.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read as _, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{FORMAT, Fault, Header, History, Operation};

const LINE_BYTES_MAX: u64 = 64 << 20;
const OPERATIONS_MAX: usize = 20_000_000;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(
    clippy::large_enum_variant,
    reason = "lines are read one at a time, and most are operations"
)]
enum Line {
    Header(Header),
    Operation(Operation),
    Fault(Fault),
    End(End),
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum LineRef<'a> {
    Header(&'a Header),
    Operation(&'a Operation),
    Fault(&'a Fault),
    End(End),
}

/// The trailer line, with the number of operations and faults in the file.
#[derive(Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct End {
    operations: u64,
    faults: u64,
}

pub struct Writer<W: Write> {
    out: W,
    end: End,
}

impl<W: Write> Writer<W> {
    pub fn new(mut out: W, header: &Header) -> io::Result<Self> {
        line(&mut out, &LineRef::Header(header))?;
        Ok(Self { out, end: End::default() })
    }

    pub fn operation(&mut self, operation: &Operation) -> io::Result<()> {
        if let Err(reason) = operation.validate() {
            let reason = format!("operation {}: {reason}", operation.id);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        line(&mut self.out, &LineRef::Operation(operation))?;
        self.end.operations += 1;
        Ok(())
    }

    pub fn fault(&mut self, fault: &Fault) -> io::Result<()> {
        line(&mut self.out, &LineRef::Fault(fault))?;
        self.end.faults += 1;
        Ok(())
    }

    pub fn finish(mut self) -> io::Result<W> {
        line(&mut self.out, &LineRef::End(self.end))?;
        self.out.flush()?;
        Ok(self.out)
    }
}

fn line(out: &mut impl Write, line: &LineRef<'_>) -> io::Result<()> {
    serde_json::to_writer(&mut *out, line)?;
    out.write_all(b"\n")
}

pub fn write_file(path: &Path, history: &History) -> io::Result<()> {
    let mut writer = Writer::new(BufWriter::new(File::create(path)?), &history.header)?;
    for operation in &history.operations {
        writer.operation(operation)?;
    }
    for fault in &history.faults {
        writer.fault(fault)?;
    }
    if history.whole {
        writer.finish()?;
    } else {
        writer.out.flush()?;
    }
    Ok(())
}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("line {line}: {reason}")]
    Line { line: u64, reason: String },
}

pub fn read_file(path: &Path) -> Result<History, ReadError> {
    read(BufReader::new(File::open(path)?))
}

pub fn read(mut input: impl BufRead) -> Result<History, ReadError> {
    let mut history = History::default();
    let mut ids = HashSet::new();
    let mut bytes = Vec::new();
    let mut number = 0;
    loop {
        bytes.clear();
        let length = (&mut input).take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes)?;
        if length == 0 {
            break;
        }
        number += 1;
        let line_error = |reason: String| ReadError::Line { line: number, reason };
        if history.whole {
            return Err(line_error("unexpected data after the trailer".to_owned()));
        }
        if bytes.last() != Some(&b'\n') {
            if bytes.len() as u64 == LINE_BYTES_MAX {
                return Err(line_error(format!("line exceeds {LINE_BYTES_MAX} bytes")));
            }
            // The writer was killed partway through a line.
            break;
        }
        let parsed =
            serde_json::from_slice(&bytes).map_err(|error| line_error(error.to_string()))?;
        match parsed {
            Line::Header(header) if number == 1 => {
                if header.format != FORMAT {
                    return Err(line_error(format!(
                        "unsupported format {}; expected {FORMAT}",
                        header.format
                    )));
                }
                history.header = header;
            }
            Line::Header(_) => return Err(line_error("duplicate header".to_owned())),
            _ if number == 1 => return Err(line_error("missing header".to_owned())),
            Line::Operation(operation) => {
                operation.validate().map_err(|reason| {
                    line_error(format!("operation {}: {reason}", operation.id))
                })?;
                if !ids.insert(operation.id) {
                    return Err(line_error(format!("duplicate operation {}", operation.id)));
                }
                if history.operations.len() == OPERATIONS_MAX {
                    return Err(line_error(format!("more than {OPERATIONS_MAX} operations")));
                }
                history.operations.push(operation);
            }
            Line::Fault(fault) => history.faults.push(fault),
            Line::End(end) => {
                let actual = End {
                    operations: history.operations.len() as u64,
                    faults: history.faults.len() as u64,
                };
                if end != actual {
                    return Err(line_error(format!(
                        "trailer lists {} operations and {} faults, but found {} and {}",
                        end.operations, end.faults, actual.operations, actual.faults
                    )));
                }
                history.whole = true;
            }
        }
    }
    if number == 0 {
        return Err(ReadError::Line { line: 1, reason: "file is empty".to_owned() });
    }
    Ok(history)
}
