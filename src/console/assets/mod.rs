//! Static assets (the stylesheet and scripts) and their Content Security Policy.

use std::sync::LazyLock;

use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header;
use sha2::{Digest as _, Sha256};

const SHEET: &str = concat!(include_str!("style.css"), include_str!("editor.css"));
const CONSOLE: &str = include_str!("console.js");
const EDITOR: &str = concat!(include_str!("console.js"), include_str!("editor.js"));

pub(crate) const POLICY: &str = "default-src 'none'; style-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The script that a page includes.
#[derive(Default, Clone, Copy)]
pub(crate) enum Script {
    /// For pages where users enter or reveal a secret.
    None,
    /// Keyboard shortcuts and copy buttons. This script can't make requests.
    #[default]
    Console,
    /// Adds drafts and the live preview.
    Editor,
}

pub(crate) struct InlineScript {
    pub(crate) source: &'static str,
    /// Allows the script by hash, so no other script can run, even from the same origin.
    pub(crate) policy: String,
}

impl Script {
    pub(crate) fn inline(self) -> Option<&'static InlineScript> {
        static SCRIPTS: LazyLock<[InlineScript; 2]> = LazyLock::new(|| {
            [(CONSOLE, ""), (EDITOR, "; connect-src 'self'")].map(|(source, extra)| {
                let hash = STANDARD.encode(Sha256::digest(source));
                InlineScript {
                    source,
                    policy: format!("{POLICY}; script-src 'sha256-{hash}'{extra}"),
                }
            })
        });
        match self {
            Self::None => None,
            Self::Console => Some(&SCRIPTS[0]),
            Self::Editor => Some(&SCRIPTS[1]),
        }
    }
}

/// Part of the stylesheet URL, for cache busting.
pub(crate) static STYLESHEET_HASH: LazyLock<String> =
    LazyLock::new(|| hex::encode(&Sha256::digest(SHEET)[..6]));

pub(crate) async fn style() -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/css; charset=utf-8"),
        (header::CACHE_CONTROL, "max-age=3600"),
    ];
    (headers, SHEET).into_response()
}
