//! The web console. Its pages are clients of the Admin API within the process: they read and change
//! everything through requests with the token of the person at the browser, so roles, checks and the audit
//! log are the same. Pages are complete without scripts; `assets/console.js` keeps them current.

mod admin_api;
mod assets;
mod badges;
mod console;
#[cfg(test)]
mod example_api;
#[cfg(test)]
mod example_fields;
mod field_errors;
mod form;
mod graph;
mod json;
mod layout;
mod page_request;
mod pages;
mod record_form;
mod references;
mod route_url;
mod schema;
mod service_url;
mod sessions;
mod titles;
mod traffic;
mod typed_record;

pub use console::Console;
