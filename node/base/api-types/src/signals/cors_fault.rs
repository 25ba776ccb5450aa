//! The reasons for which a browser refuses the response to a cross-origin request. Nodes exchange the index of a reason, so
//! their order must never change.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CorsFault {
    MissingOrigin,
    RepeatedOrigin,
    OtherOrigin,
    Credentials,
    Method,
    Header,
}

impl CorsFault {
    pub const ALL: [CorsFault; 6] = [
        CorsFault::MissingOrigin,
        CorsFault::RepeatedOrigin,
        CorsFault::OtherOrigin,
        CorsFault::Credentials,
        CorsFault::Method,
        CorsFault::Header,
    ];

    pub fn text(self) -> &'static str {
        match self {
            CorsFault::MissingOrigin => "Access-Control-Allow-Origin is missing",
            CorsFault::RepeatedOrigin => "Access-Control-Allow-Origin is sent more than once",
            CorsFault::OtherOrigin => "Access-Control-Allow-Origin names another origin",
            CorsFault::Credentials => {
                "a request with cookies needs its exact origin and one Access-Control-Allow-Credentials: true"
            }
            CorsFault::Method => "Access-Control-Allow-Methods lacks the method",
            CorsFault::Header => "Access-Control-Allow-Headers lacks a header",
        }
    }
}
