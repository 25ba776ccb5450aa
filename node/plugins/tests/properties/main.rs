//! Properties of the gateway with the bundled plugins, over generated configurations and sequences of changes.
//!
//! Everything runs in this process. The gateways reach only servers of the test, also for DNS.

mod accepted;
mod access_facts;
mod affected;
mod changes;
mod credentials;
mod following;
mod node;
mod refusals;
mod rounds;
mod secret_fields;
mod traces;
mod values;
