//! The image in place of Kong's, in containers: compose files, the pods of Kong's Helm chart, and the manifest for
//! Kubernetes.
//!
//! The tests are ignored by default because they need root and podman. `./ci test --all` installs podman and runs them, or
//! reports that they were not run.

mod compose_files;
mod helm_chart;
mod kubernetes_manifest;
mod pod;
mod podman;
mod project;
