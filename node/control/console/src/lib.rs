//! The web console. Its pages are clients of the Admin API within the process: they read and change
//! everything through requests with the token of the person at the browser, so roles, checks and the audit
//! log are the same. Pages are complete without scripts; `assets/console.js` keeps them current.

mod admin_api;
mod assets;
mod badges;
mod change_options;
mod closed_banners;
mod concurrent_changes;
mod console;
mod differences;
mod essential_fields;
#[cfg(test)]
mod example_api;
#[cfg(test)]
mod example_fields;
mod field_errors;
mod form;
mod frame;
mod graph;
mod guards;
mod headings;
mod icons;
mod impact;
mod json;
mod layout;
mod manual;
mod navigation;
mod page_request;
mod pages;
mod record_form;
mod references;
mod route_text;
mod route_url;
mod rows;
mod saving;
mod schema;
mod service_url;
mod sessions;
mod titles;
mod traffic;
mod typed_record;
mod typed_text;

pub use console::Console;
