//! troop as the controller of a cluster with a real API server ([`troop_tests::kubernetes`]).

mod chart;
mod chart_rendering;
mod controller;
mod endpoints;
mod faults;
mod gateway_api;
mod ingress;
mod nginx_annotations;
mod stand_ins;
