//! Serves HTTP/2 to clients, using the `h2` crate as the codec.

pub(crate) mod connection;
mod flow_control;
mod goaway;
mod io;
mod keep_alive;
mod request_body;
mod response_headers;
mod stream;
mod targets;
mod unfinished_head;
mod uploads;
mod websocket;
