//! The image in place of Kong's, in containers: compose files, and the pods of Kong's Helm chart.
//!
//! Most tests are ignored by default because they need root and podman. `./ci test --before-release` installs podman and
//! runs them, or reports that they were not run.

mod compose_files;
mod example;
mod from_source;
mod helm_chart;
mod pod;
mod podman;
mod project;
