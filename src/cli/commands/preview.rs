//! The `preview` command, which renders a prompt with the SDK that applications use.

use std::io::{self, IsTerminal as _};

use anyhow::Context as _;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use crate::args::Preview;
use crate::formats::document;
use crate::formats::size::Layout;
use crate::output::sanitize;
use crate::session::Session;

const VARIABLES_BYTES: u64 = 16 << 20;

pub(crate) async fn run(session: &Session, args: Preview) -> anyhow::Result<()> {
    let read = |file| {
        document::read(file, None, Layout::Entries, VARIABLES_BYTES, |json| document::typed(json))
    };
    let mut values: Map<String, Value> =
        args.file.as_deref().map(read).transpose()?.unwrap_or_default();
    values.extend(args.variables.into_iter().map(|(name, text)| (name, text.into())));
    let namespace = session
        .client
        .namespace(args.target.namespace)
        .environment_named(&session.global.environment());
    // A report would pause a rollout whose candidate fails to render here.
    let live = namespace.live::<IgnoredAny>().report(false).await?;
    let key = args.target.key;
    let environment = session.global.environment_name();
    let stable =
        live.prompt(&key, None).with_context(|| format!("in environment {environment}"))?;
    let prompt = live.prompt(&key, args.user.as_deref())?;
    // Applications call the method that suits the stable prompt.
    let (result, rendered) = match stable.is_text() {
        true => prompt.text(values).map(|(text, rendered)| (text.into(), rendered)),
        false => prompt.render(values),
    }
    .with_context(|| format!("failed to render {key}"))?;
    if rendered.variant != prompt.variant {
        let cause = live.status().problem.map(|problem| format!(": {}", problem.error));
        say!(
            "warning: the candidate fails to render, so this user gets the stable prompt{}",
            cause.unwrap_or_default()
        );
    }
    say!("variant {}", rendered.variant.as_deref().unwrap_or("unknown"));
    session.output.print_text(&result, |result| {
        let text = match result {
            Value::String(text) => format!("{}\n", text.strip_suffix('\n').unwrap_or(text)),
            request => format!("{request:#}\n"),
        };
        // A prompt must not control the terminal, but a pipe needs the exact text.
        if io::stdout().is_terminal() { sanitize(&text) } else { text }
    })
}
