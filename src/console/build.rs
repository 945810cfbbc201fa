//! Lists the pages of the manual for `pages/manual.rs`.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

const SUMMARY: &str = "../../docs/SUMMARY.md";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SUMMARY}");
    let summary = fs::read_to_string(SUMMARY)?;
    let mut chapters = String::new();
    for path in summary.lines().filter_map(|line| line.split_once("](")?.1.strip_suffix(".md)")) {
        let (name, file) = match path.strip_prefix("../") {
            None => (path, format!("docs/{path}.md")),
            Some(file @ "src/client-python/README") => ("sdks/python", format!("{file}.md")),
            Some(file @ "src/client-node/README") => ("sdks/node", format!("{file}.md")),
            // The other files describe the repository, and are not in the Docker build context.
            Some(_) => continue,
        };
        chapters += &format!("chapter!({name:?}, {file:?}),\n");
    }
    fs::write(Path::new(&env::var("OUT_DIR")?).join("chapters.rs"), format!("&[{chapters}]"))?;
    Ok(())
}
