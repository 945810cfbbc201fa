//! Line icons, drawn inline on a 16 × 16 grid because the Content Security Policy allows no images.

use maud::{Markup, html};

#[derive(Clone, Copy)]
pub(crate) enum Icon {
    Alert,
    Book,
    Clients,
    Cluster,
    Copy,
    Edit,
    Folder,
    Home,
    Key,
    Layers,
    List,
    Plus,
    Proposal,
    Rollout,
    Search,
    Trash,
    Undo,
    Up,
}

/// Renders a decorative icon. The surrounding element must have a label.
pub(crate) fn icon(icon: Icon) -> Markup {
    let path = match icon {
        Icon::Alert => "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.1",
        Icon::Book => "M8 4Q6 2.5 1.5 3v9.5Q6 12 8 13.5q2-1.5 6.5-1V3Q10 2.5 8 4v9.5",
        Icon::Clients => "M2 3h12v8H2zM8 11v3M5 14h6",
        Icon::Cluster => "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.75h1M4.5 11.25h1",
        Icon::Copy => "M6 6h8v8H6zM10 3.5V2H2v8h1.5",
        Icon::Edit => "M11 2l3 3-8.5 8.5L2 14l.5-3.5zM9 4l3 3",
        Icon::Folder => "M2 3h4l1.5 2H14v8H2z",
        Icon::Home => "M2.5 7L8 2l5.5 5v7H10V9.5H6V14H2.5z",
        Icon::Key => "M2 11a3 3 0 1 0 6 0a3 3 0 1 0-6 0M7.2 8.8L14 2M11.5 4.5l2 2",
        Icon::Layers => "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
        Icon::List => "M6 4h8M6 8h8M6 12h8M2.5 4h.5M2.5 8h.5M2.5 12h.5",
        Icon::Plus => "M8 3v10M3 8h10",
        Icon::Proposal => "M2 2.5h12v9H7L4 14v-2.5H2zM5.5 7l2 2 3-3.5",
        Icon::Rollout => "M2 13.5h4V10h4V6h4V2.5",
        Icon::Search => "M2.5 7a4.5 4.5 0 1 0 9 0a4.5 4.5 0 1 0-9 0M10.5 10.5L14 14",
        Icon::Trash => "M2.5 4.5h11M6 4.5V2h4v2.5M4 4.5l.5 9.5h7l.5-9.5",
        Icon::Undo => "M5.5 2.5L2 6l3.5 3.5M2 6h8a3.5 3.5 0 0 1 0 7H7",
        Icon::Up => "M8 13V3M4 7l4-4 4 4",
    };
    html! { svg.icon viewBox="0 0 16 16" width="16" height="16" aria-hidden="true" { path d=(path) {} } }
}
