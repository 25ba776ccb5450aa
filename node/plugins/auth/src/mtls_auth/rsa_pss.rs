//! The verification algorithm for an RSA-PSS signature with any length of salt. The TLS library accepts only a salt that
//! is as long as the hash, but OpenSSL before 3.1 chooses the longest one that fits.

use aws_lc_rs::signature::{
    RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters,
    RsaPssSaltLength,
};
use x509_parser::{
    oid_registry::{OID_NIST_HASH_SHA256, OID_NIST_HASH_SHA384, OID_NIST_HASH_SHA512},
    signature_algorithm::RsaSsaPssParams,
    x509::AlgorithmIdentifier,
};

/// The object identifier of MGF1, which is the only mask generation function that is defined.
const MGF_1: &str = "1.2.840.113549.1.1.8";

/// Returns `None` if the parameters are malformed or the crypto library does not support them. It needs SHA-256, SHA-384
/// or SHA-512, and the same hash function for the mask.
pub(super) fn verifier(algorithm: &AlgorithmIdentifier<'_>) -> Option<RsaParameters> {
    let parameters = RsaSsaPssParams::try_from(algorithm.parameters.as_ref()?).ok()?;
    let mask = parameters.mask_gen_algorithm().ok()?;
    if mask.mgf.to_id_string() != MGF_1 || mask.hash != *parameters.hash_algorithm_oid() {
        return None;
    }
    let known = [
        (OID_NIST_HASH_SHA256, &RSA_PSS_2048_8192_SHA256),
        (OID_NIST_HASH_SHA384, &RSA_PSS_2048_8192_SHA384),
        (OID_NIST_HASH_SHA512, &RSA_PSS_2048_8192_SHA512),
    ];
    let (_, verifier) = known.into_iter().find(|(hash, _)| *hash == mask.hash)?;
    let salt = RsaPssSaltLength::Custom(parameters.salt_length().try_into().ok()?);
    Some(verifier.copy_with_pss_salt_length(salt))
}
