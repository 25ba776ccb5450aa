//! The setting `real_ip_header`, which says where a trusted load balancer passes the client's address.

use http::HeaderName;

use crate::value::Value;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RealIpHeader {
    /// The client's address is in the PROXY header, in `X-Real-IP` or in `X-Forwarded-For`, whichever there is.
    Auto,
    /// The client's address is in this header of each request.
    Field(HeaderName),
    /// The client's address is in the PROXY protocol header of the connection.
    ProxyProtocol,
}

const AUTO: &str = "auto";
const PROXY_PROTOCOL: &str = "proxy_protocol";

impl Value for RealIpHeader {
    const SYNTAX: &'static str = "`auto`, the name of a header, or `proxy_protocol`";

    fn parse(text: &str) -> Result<Self, String> {
        match text {
            AUTO => Ok(RealIpHeader::Auto),
            PROXY_PROTOCOL => Ok(RealIpHeader::ProxyProtocol),
            name => HeaderName::try_from(name)
                .map(RealIpHeader::Field)
                .map_err(|_| "is neither the name of a header nor auto or proxy_protocol".to_owned()),
        }
    }

    fn show(&self) -> String {
        match self {
            RealIpHeader::Auto => AUTO.to_owned(),
            RealIpHeader::Field(name) => name.to_string(),
            RealIpHeader::ProxyProtocol => PROXY_PROTOCOL.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_is_a_header_or_proxy_protocol() {
        let shown = |text: &str| RealIpHeader::parse(text).map(|value| value.show());
        assert_eq!(shown("X-Forwarded-For").as_deref(), Ok("x-forwarded-for"));
        assert_eq!(shown("proxy_protocol").as_deref(), Ok("proxy_protocol"));
        assert!(shown("X Real IP").is_err_and(|reason| reason.contains("name of a header")));
    }
}
