//! The web console. Its pages are in-process clients of the Admin API. They read and write everything with the
//! logged-in user's token, so access control, validation and the audit log work as for any other client. Pages work
//! without JavaScript, and `assets/console.js` adds live updates.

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
mod sign_in;
mod sorting;
mod titles;
mod traffic;
mod typed_record;
mod typed_text;

pub use console::Console;
