//! Serves the pages of the manual, and searches them.

use axum::http::StatusCode;
use chronik_io::task::blocking;
use serde::Serialize;

use super::{Call, Outcome, respond};
use crate::error::ApiError;

#[derive(Serialize)]
struct Page {
    html: String,
}

#[derive(Serialize)]
struct Found {
    items: Vec<Item>,
}

#[derive(Serialize)]
struct Item {
    page: &'static str,
    title: &'static str,
    heading: &'static str,
    anchor: String,
    name: Option<&'static str>,
    html: String,
}

pub(super) async fn page(call: &Call) -> Outcome {
    let name = call.name()?;
    let manual = call.manual;
    let render = move || Some(chronik_manual::html(&name, manual.find(&name)?));
    let html = blocking(render).await.ok_or_else(|| {
        ApiError::new(
            StatusCode::NOT_FOUND,
            "NOT_FOUND",
            "the manual has no such page",
        )
    })?;

    respond(Page { html })
}

pub(super) async fn search(call: &Call) -> Outcome {
    let manual = call.manual;
    let query = call.parameter("q").unwrap_or_default();
    let search = move || {
        let items = manual.search(&query).into_iter().map(|section| Item {
            page: section.page,
            title: section.title,
            heading: section.heading,
            name: section.name,
            html: chronik_manual::html(section.page, section.body),
            anchor: section.anchor,
        });
        items.collect()
    };
    let items = blocking(search).await;
    respond(Found { items })
}
