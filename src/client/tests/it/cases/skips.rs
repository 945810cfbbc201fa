//! Decides whether Rust is allowed to skip a case.

const MANUAL: &str = "../../docs/sdks/rust.md";
const SECTION: &str = "Differences from Python and Node.js";

pub(super) const RULE: &str = "use `skip http: REASON` for a case that concerns HTTP, or `skip \
    documented: QUOTE` with a quote from the list of differences in docs/sdks/rust.md";

/// Returns whether a line is a skip that follows [`RULE`].
pub(super) fn is_allowed(line: &str) -> bool {
    match line.trim_end().split_once(": ") {
        Some(("skip http", _)) => true,
        Some(("skip documented", quote)) => differences().contains(quote),
        _ => false,
    }
}

fn differences() -> String {
    let manual = std::fs::read_to_string(MANUAL).unwrap();
    let section = manual.split("\n## ").find_map(|section| section.strip_prefix(SECTION));
    Vec::from_iter(section.unwrap().split_whitespace()).join(" ")
}
