//! Keys and signatures against the examples of the RFCs.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use troop_jose::{
    KeyError, KeySet, SigningKey, Token, VerifyingKey,
    jwk::{self, ShortCoordinates},
};

/// RFC 7515, appendix A.1.1
const CLAIMS: &str =
    "eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ";

/// RFC 7515, appendix A.2.1
fn rsa() -> Value {
    json!({
        "kty": "RSA", "kid": "a",
        "n": "ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL-yRT-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ",
        "e": "AQAB",
        "d": "Eq5xpGnNCivDflJsRQBXHx1hdR1k6Ulwe2JZD50LpXyWPEAeP88vLNO97IjlA7_GQ5sLKMgvfTeXZx9SE-7YwVol2NXOoAJe46sui395IW_GO-pWJ1O0BkTGoVEn2bKVRUCgu-GjBVaYLU6f3l9kJfFNS3E0QbVdxzubSu3Mkqzjkn439X0M_V51gfpRLI9JYanrC4D4qAdGcopV_0ZHHzQlBjudU2QvXt4ehNYTCBr6XCLQUShb1juUO1ZdiYoFaFQT5Tw8bGUl_x_jTj3ccPDVZFD9pIuhLhBOneufuBiB4cS98l2SR_RQyGWSeWjnczT0QU91p1DhOVRuOopznQ",
        "p": "4BzEEOtIpmVdVEZNCqS7baC4crd0pqnRH_5IB3jw3bcxGn6QLvnEtfdUdiYrqBdss1l58BQ3KhooKeQTa9AB0Hw_Py5PJdTJNPY8cQn7ouZ2KKDcmnPGBY5t7yLc1QlQ5xHdwW1VhvKn-nXqhJTBgIPgtldC-KDV5z-y2XDwGUc",
        "q": "uQPEfgmVtjL0Uyyx88GZFF1fOunH3-7cepKmtH4pxhtCoHqpWmT8YAmZxaewHgHAjLYsp1ZSe7zFYHj7C6ul7TjeLQeZD_YwD66t62wDmpe_HlB-TnBA-njbglfIsRLtXlnDzQkv5dTltRJ11BKBBypeeF6689rjcJIDEz9RWdc",
        "dp": "BwKfV3Akq5_MFZDFZCnW-wzl-CCo83WoZvnLQwCTeDv8uzluRSnm71I3QCLdhrqE2e9YkxvuxdBfpT_PI7Yz-FOKnu1R6HsJeDCjn12Sk3vmAktV2zb34MCdy7cpdTh_YVr7tss2u6vneTwrA86rZtu5Mbr1C1XsmvkxHQAdYo0",
        "dq": "h_96-mK1R_7glhsum81dZxjTnYynPbZpHziZjeeHcXYsXaaMwkOlODsWa7I9xXDoRwbKgB719rrmI2oKr6N3Do9U0ajaHF-NKJnwgjMd2w9cjz3_-kyNlxAr2v4IKhGNpmM5iIgOS1VZnOZ68m6_pbLBSp3nssTdlqvd0tIiTHU",
        "qi": "IYd7DHOhrWvxkwPQsRM2tOgrjbcrfvtQJipd-DlcxyVuuM9sQLdgjVk2oy26F0EmpScGLq2MowX7fhd_QJQ3ydy5cY7YIBi87w93IKLEdfnbJtoOPLUW0ITrJReOgo1cq9SbsxYawBgfp_gh6A5603k2-ZQwVK0JKSHuLFkuQ3U",
    })
}

/// RFC 7515, appendix A.3.1
fn ec() -> Value {
    json!({
        "kty": "EC", "crv": "P-256", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
        "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0", "d": "jpsQnnGQmL-YBIffH1136cspYG6-0iY7X1fCE9-E9LI",
    })
}

/// RFC 8037, appendix A.1
fn ed25519() -> Value {
    json!({
        "kty": "OKP", "crv": "Ed25519", "d": "nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A",
        "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo",
    })
}

#[test]
fn what_a_private_key_signs_its_public_half_verifies() {
    for (jwk, algorithm) in [
        (rsa(), "RS256"),
        (rsa(), "PS512"),
        (ec(), "ES256"),
        (ed25519(), "EdDSA"),
    ] {
        let key = SigningKey::of_jwk(&jwk, Some(algorithm)).expect("a key");
        let token = key.token(&json!({"sub": "a"})).expect("a token");
        let (signed, signature) = token.rsplit_once('.').expect("a signature");
        let signature = URL_SAFE_NO_PAD.decode(signature).expect("Base64");
        let mut public = KeySet::default();
        public.add(&json!({ "keys": [jwk] })).expect("a JWK set");
        let mut found = public.candidates(None, algorithm);
        let is_valid = found.any(|key| key.verifies(signed.as_bytes(), &signature));
        assert!(is_valid, "{algorithm}");
    }
}

#[test]
fn a_key_signs_only_with_an_algorithm_of_its_type() {
    for (jwk, algorithm) in [
        (rsa(), "ES256"),
        (rsa(), "HS256"),
        (ec(), "ES384"),
        (ec(), "RS256"),
        (ed25519(), "ES256"),
        (json!({"kty": "oct", "k": "AA"}), "HS256"),
    ] {
        assert!(SigningKey::of_jwk(&jwk, Some(algorithm)).is_err(), "{algorithm}");
    }
    let mut public = ec();
    public["d"] = Value::Null;
    assert!(SigningKey::of_jwk(&public, None).is_err());
    assert!(SigningKey::of_secret(b"s", "RS256").is_err());
}

#[test]
fn a_private_key_is_written_as_it_was_read() {
    for mut written in [rsa(), ec(), ed25519()] {
        written.as_object_mut().unwrap().remove("kid");
        let key = jwk::read(&written, ShortCoordinates::Refused).unwrap();
        assert_eq!(jwk::private(&key).unwrap(), written);
        let public = jwk::public(&key).unwrap();
        written
            .as_object_mut()
            .unwrap()
            .retain(|name, _| ["kty", "crv", "n", "e", "x", "y"].contains(&name.as_str()));
        assert_eq!(public, written);
        let key = jwk::read(&public, ShortCoordinates::Refused).unwrap();
        assert_eq!(jwk::private(&key), Err(KeyError::NotPrivate));
    }
}

#[test]
fn a_shared_secret_signs_as_in_rfc_7515() {
    let secret = "AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T-1qS0gZH75aKtMN3Yj0iPS4hcgUuTwjAzZr1Z9CAow";
    let secret = URL_SAFE_NO_PAD.decode(secret).unwrap();
    let text = format!(
        "eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9.{CLAIMS}.dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"
    );
    let token = Token::read(&text).unwrap();
    assert_eq!(token.claims["iss"], "joe");
    let signature = SigningKey::of_secret(&secret, "HS256")
        .unwrap()
        .sign(token.signed);
    assert_eq!(signature.unwrap(), token.signature);
    let key = VerifyingKey::of_secret(&secret, "HS256").unwrap();
    assert!(key.verifies(token.signed, &token.signature) && !key.verifies(b"other", &token.signature));
}

#[test]
fn public_keys_verify_the_examples_of_rfc_7515_and_8037() {
    let by_rsa = "cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw";
    let by_ec = "DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";
    let by_ed25519 = "hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg";
    for (key, algorithm, header, payload, signature) in [
        (rsa(), "RS256", "eyJhbGciOiJSUzI1NiJ9", CLAIMS, by_rsa),
        (ec(), "ES256", "eyJhbGciOiJFUzI1NiJ9", CLAIMS, by_ec),
        (
            ed25519(),
            "EdDSA",
            "eyJhbGciOiJFZERTQSJ9",
            "RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc",
            by_ed25519,
        ),
    ] {
        let (signed, signature) = (
            format!("{header}.{payload}"),
            URL_SAFE_NO_PAD.decode(signature).unwrap(),
        );
        let mut set = KeySet::default();
        set.add(&json!({ "keys": [key] })).unwrap();
        let public = set.candidates(None, algorithm).next().unwrap();
        assert!(public.verifies(signed.as_bytes(), &signature), "{algorithm}");
        assert!(!public.verifies(b"other", &signature), "{algorithm}");
        // Signatures of ECDSA are random.
        if algorithm != "ES256" {
            let own = SigningKey::of_jwk(&key, None).unwrap().sign(signed.as_bytes());
            assert_eq!(own.unwrap(), signature, "{algorithm}");
        }
    }
}

#[test]
fn short_coordinates_are_padded_only_on_request() {
    // The base point, whose `x` has 65 bytes.
    let key = json!({"kty": "EC", "crv": "P-521", "x": "xoWOBrcEBOnNnj7LZiOVtEKcZIE5BT-1Ifgor2BrTT26oUted-_nWSj-HcEnov-o3jNIs8GFakKb-X5-McLlvWY", "y": "ARg5KWp4mjvABFyKX7QsfRvZmPVESVebRGgXr70XJz5mLJfucple9CZAxVC5AT-tB2E1PHCGonLCQIi-lHaf0WZQ"});
    assert!(jwk::read(&key, ShortCoordinates::Refused).is_err());
    let padded = jwk::public(&jwk::read(&key, ShortCoordinates::Padded).unwrap()).unwrap();
    assert!(jwk::is_complete(&padded) && !jwk::is_complete(&key));
}
