//! The `ssl_client_*` variables, which describe the client's certificate in the same formats as nginx.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use troop_schema::pki::distinguished_name;
use x509_parser::{
    prelude::{FromDer, X509Certificate},
    time::ASN1Time,
};

const SECONDS_PER_DAY: i64 = 86_400;

/// Returns the value of the variable `ssl_client_NAME` for a DER certificate. `name` is the part after that prefix.
pub(super) fn field(der: &[u8], name: &str) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let validity = certificate.validity();
    Some(match name {
        "s_dn" => distinguished_name(certificate.subject()),
        "i_dn" => distinguished_name(certificate.issuer()),
        "serial" => {
            let bytes = certificate.raw_serial();
            // Strip the leading zero byte, which DER adds only to keep the number positive.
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

/// Formats a time as nginx does, such as `Jan  2 15:04:05 2026 GMT`.
fn time(time: ASN1Time) -> String {
    let text = time.to_string();
    format!("{} GMT", text.strip_suffix(" +00:00").unwrap_or(&text))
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
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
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
