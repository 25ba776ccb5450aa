//! The variables `ssl_client_*` with what the client's certificate says, in the formats of nginx.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use x509_parser::{
    prelude::{FromDer, X509Certificate, X509Name},
    time::ASN1Time,
};

/// OpenSSL's names of attributes. It writes others as numbers.
const ATTRIBUTES: [(&str, &str); 12] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.42", "GN"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
];

const SECONDS_PER_DAY: i64 = 86_400;

/// `name` is what follows `ssl_client_`.
pub(super) fn field(der: &[u8], name: &str) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let validity = certificate.validity();
    Some(match name {
        "s_dn" => distinguished_name(certificate.subject()),
        "i_dn" => distinguished_name(certificate.issuer()),
        "serial" => {
            let bytes = certificate.raw_serial();
            // A leading zero says that the number is positive.
            let digits = bytes.strip_prefix(&[0]).filter(|rest| !rest.is_empty());
            hex::encode_upper(digits.unwrap_or(bytes))
        }
        "fingerprint" => hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, der)),
        "v_start" => time(validity.not_before),
        "v_end" => time(validity.not_after),
        "v_remain" => {
            let left = validity.not_after.timestamp() - ASN1Time::now().timestamp();
            (left / SECONDS_PER_DAY).max(0).to_string()
        }
        _ => return None,
    })
}

/// As in `Jan  2 15:04:05 2026 GMT`.
fn time(time: ASN1Time) -> String {
    let text = time.to_string();
    format!("{} GMT", text.strip_suffix(" +00:00").unwrap_or(&text))
}

/// As RFC 2253 says: the last attribute comes first.
fn distinguished_name(name: &X509Name<'_>) -> String {
    let parts = name.iter_rdn().map(|part| {
        let attributes = part.iter().map(|attribute| {
            let id = attribute.attr_type().to_id_string();
            let known = ATTRIBUTES.iter().find(|(known, _)| *known == id);
            let name = known.map_or(&*id, |(_, name)| *name);
            format!("{name}={}", escaped(attribute.as_slice()))
        });
        reversed(attributes, "+")
    });
    reversed(parts, ",")
}

fn reversed(parts: impl Iterator<Item = String>, separator: &str) -> String {
    let mut parts: Vec<_> = parts.collect();
    parts.reverse();
    parts.join(separator)
}

fn escaped(value: &[u8]) -> String {
    let last = value.len().saturating_sub(1);
    let text = value.iter().enumerate().map(|(at, byte)| match byte {
        b',' | b'+' | b'"' | b'\\' | b'<' | b'>' | b';' => format!("\\{}", char::from(*byte)),
        b'#' if at == 0 => "\\#".to_owned(),
        b' ' if at == 0 || at == last => "\\ ".to_owned(),
        b' '..=b'~' => char::from(*byte).to_string(),
        _ => format!("\\{byte:02X}"),
    });
    text.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SerialNumber};

    #[test]
    fn a_certificate_is_described_as_by_nginx() {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.distinguished_name = DistinguishedName::new();
        let names = &mut params.distinguished_name;
        names.push(DnType::CountryName, "AT");
        names.push(DnType::OrganizationName, "Löwe, Inc");
        names.push(DnType::CommonName, "#1 ");
        params.serial_number = Some(SerialNumber::from(vec![0xab, 1]));
        params.not_before = rcgen::date_time_ymd(2024, 1, 2);
        params.not_after = rcgen::date_time_ymd(2025, 11, 30);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key).expect("a certificate");
        let of = |name| field(certificate.der(), name);
        let name = r"CN=\#1\ ,O=L\C3\B6we\, Inc,C=AT";
        for (variable, expected) in [
            ("s_dn", name),
            ("i_dn", name),
            ("serial", "AB01"),
            ("v_start", "Jan  2 00:00:00 2024 GMT"),
            ("v_end", "Nov 30 00:00:00 2025 GMT"),
            ("v_remain", "0"),
        ] {
            assert_eq!(of(variable).as_deref(), Some(expected), "{variable}");
        }
        assert_eq!(of("fingerprint").map(|text| text.len()), Some(40));
        assert_eq!(of("other"), None);
        assert_eq!(field(b"no certificate", "s_dn"), None);
    }
}
