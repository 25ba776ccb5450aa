//! Tests that invoke a mock Lambda function on `localhost`.

use super::super::AwsLambda;
use bytes::Bytes;
use http::Response;
use serde_json::{Value, json};
use troop_plugins_testing::{TestExchange, TestResult, configured};
use troop_test_kit::{
    http_server::{HttpServer, response},
    received::Received,
};

async fn called(
    config: Value,
    exchange: TestExchange,
    result: fn() -> Response<Bytes>,
) -> (Received, TestResult) {
    let mut server = HttpServer::start(move |_| result());
    let mut all = json!({
        "aws_key": "AKID", "aws_secret": "secret", "aws_region": "eu-west-1", "function_name": "f:1",
        "host": "127.0.0.1", "port": server.address().port(), "disable_https": true,
    });
    let object = all.as_object_mut().expect("an object");
    object.extend(config.as_object().cloned().expect("an object"));
    let result = exchange.run_waiting(&*configured(&AwsLambda, all)).await;
    (server.next().await, result)
}

fn exchange() -> TestExchange {
    TestExchange {
        method: Some("POST"),
        target: "/x?a=1&a=2",
        headers: vec![("content-type", "application/json"), ("user-agent", "t")],
        body: r#"{"b":"c"}"#,
        ..TestExchange::default()
    }
}

#[tokio::test]
async fn a_function_gets_all_arguments_in_a_signed_call() {
    let (call, result) = called(json!({"qualifier": "q"}), exchange(), || {
        response(200, "{\"r\":[]}")
    })
    .await;
    assert_eq!(call.target, "/2015-03-31/functions/f%3A1/invocations?Qualifier=q");
    assert_eq!(call.json(), json!({"a": ["1", "2"], "b": "c"}));
    assert_eq!(call.header("x-amz-invocation-type"), Some("RequestResponse"));
    let authorization = call.header("authorization").expect("a signature");
    assert!(
        authorization.contains("/eu-west-1/lambda/aws4_request"),
        "{authorization}"
    );
    assert_eq!(result.refused(), Some((200, "{\"r\":[]}".to_owned())));
}

#[tokio::test]
async fn empty_arrays_become_objects_only_in_the_legacy_mode() {
    let config = json!({"empty_arrays_mode": "legacy"});
    let (_, result) = called(config, exchange(), || response(200, "{\"r\":[]}")).await;
    assert_eq!(result.refused(), Some((200, "{\"r\":{}}".to_owned())));
}

#[tokio::test]
async fn the_log_of_a_function_is_requested_only_on_purpose() {
    for (config, log_type) in [(json!({}), "None"), (json!({"log_type": "Tail"}), "Tail")] {
        let (call, _) = called(config, exchange(), || response(200, "")).await;
        assert_eq!(call.header("x-amz-log-type"), Some(log_type));
    }
}

#[tokio::test]
async fn a_function_gets_the_fields_of_a_multipart_form() {
    let form = TestExchange {
        target: "/x",
        headers: vec![("content-type", "multipart/form-data; boundary=aB")],
        body: "--aB\r\nContent-Disposition: form-data; name=\"b\"\r\n\r\nc\r\n--aB--\r\n",
        ..exchange()
    };
    let (call, _) = called(json!({}), form, || response(200, "")).await;
    assert_eq!(call.json(), json!({"b": "c"}));
}

#[tokio::test]
async fn parts_of_the_request_are_sent_as_configured() {
    let config = json!({
        "forward_request_method": true, "forward_request_uri": true, "forward_request_headers": true, "forward_request_body": true,
    });
    let (call, _) = called(config.clone(), exchange(), || response(200, "")).await;
    let event = call.json();
    assert_eq!(
        (&event["request_method"], &event["request_uri"]),
        (&json!("POST"), &json!("/x?a=1&a=2"))
    );
    assert_eq!(event["request_headers"]["user-agent"], "t");
    assert_eq!(event["request_body"], r#"{"b":"c"}"#);
    assert_eq!(event["request_body_args"], json!({"b": "c"}));
    assert_eq!(event.get("request_body_base64"), None);
    let binary = TestExchange {
        headers: vec![("content-type", "image/png")],
        body: "x",
        ..exchange()
    };
    let (call, _) = called(config, binary, || response(200, "")).await;
    let event = call.json();
    assert_eq!(
        (&event["request_body"], &event["request_body_base64"]),
        (&json!("eA=="), &json!(true))
    );
}

#[tokio::test]
async fn an_event_can_have_the_form_of_amazons_gateway() {
    let config = json!({"awsgateway_compatible": true});
    let (call, _) = called(config, exchange(), || response(200, "")).await;
    let event = call.json();
    assert_eq!(
        (&event["version"], &event["httpMethod"]),
        (&json!("1.0"), &json!("POST"))
    );
    assert_eq!(event["queryStringParameters"], json!({"a": "1"}));
    assert_eq!(event["multiValueQueryStringParameters"], json!({"a": ["1", "2"]}));
    assert_eq!(event["multiValueHeaders"]["user-agent"], json!(["t"]));
    assert_eq!(
        (&event["body"], &event["isBase64Encoded"]),
        (&json!("eyJiIjoiYyJ9"), &json!(true))
    );
    assert_eq!(
        event["requestContext"]["identity"],
        json!({"sourceIp": "127.0.0.1", "userAgent": "t"})
    );
    assert_eq!(
        event["requestContext"]["requestTime"],
        "14/Nov/2023:22:13:20 +0000"
    );
}

#[tokio::test]
async fn a_function_can_describe_the_response() {
    let config = json!({"is_proxy_integration": true});
    let described = || response(200, r#"{"statusCode":201,"headers":{"x-a":"1"},"body":"made"}"#);
    let (_, result) = called(config.clone(), exchange(), described).await;
    assert_eq!(result.refused(), Some((201, "made".to_owned())));
    let (_, result) = called(config, exchange(), || response(200, "nonsense")).await;
    let (status, message) = result.refused().expect("a response");
    assert_eq!(status, 502);
    assert!(
        message.contains("could not JSON decode Lambda function response"),
        "{message}"
    );
}

#[tokio::test]
async fn a_failed_function_gets_its_status() {
    let failed = || {
        let response = Response::builder().header("x-amz-function-error", "Unhandled");
        response.body(Bytes::from_static(b"{}")).expect("a response")
    };
    let (_, result) = called(json!({"unhandled_status": 503}), exchange(), failed).await;
    assert_eq!(result.refused().map(|(status, _)| status), Some(503));
    let (_, result) = called(json!({}), exchange(), failed).await;
    assert_eq!(result.refused().map(|(status, _)| status), Some(200));
}

#[tokio::test]
async fn a_call_that_aws_refuses_is_an_error_with_its_reason() {
    let refused = || {
        let message = r#"{"Message":"arn:x is not authorized\nThe signed headers have a token"}"#;
        response(403, message)
    };
    for config in [json!({}), json!({"is_proxy_integration": true})] {
        let (_, result) = called(config, exchange(), refused).await;
        let error = format!("{:?}", result.action.expect_err("an error"));
        assert!(error.contains("status 403: arn:x is not authorized"), "{error}");
        assert!(!error.contains("token"), "{error}");
    }
}

#[tokio::test]
async fn a_role_is_assumed_through_the_proxy() {
    let mut proxy = HttpServer::start(|request: &Received| {
        let role =
            "<AccessKeyId>K</AccessKeyId><SecretAccessKey>S</SecretAccessKey><SessionToken>T</SessionToken>";
        let asks_for_role = request.target.starts_with("http://sts.test/");
        response(200, if asks_for_role { role } else { "{}" })
    });
    let config = json!({
        "aws_key": "AKID", "aws_secret": "secret", "aws_region": "eu-west-1", "function_name": "f",
        "host": "lambda.test", "port": 80, "disable_https": true, "aws_assume_role_arn": "arn:aws:iam::1:role/r",
        "aws_sts_endpoint_url": "http://sts.test", "proxy_url": format!("http://{}", proxy.address()),
    });
    let result = exchange().run_waiting(&*configured(&AwsLambda, config)).await;
    assert_eq!(result.refused(), Some((200, "{}".to_owned())));
    assert_eq!(proxy.next().await.target, "http://sts.test/");
    let call = proxy.next().await;
    assert!(call.target.starts_with("http://lambda.test/"), "{}", call.target);
    assert_eq!(call.header("x-amz-security-token"), Some("T"));
}

#[tokio::test]
async fn an_unreachable_function_is_an_error_without_secrets() {
    let config = json!({
        "aws_key": "AKID", "aws_secret": "very secret", "function_name": "f", "host": "127.0.0.1", "port": 9,
        "disable_https": true, "timeout": 1_000,
    });
    let result = exchange().run_waiting(&*configured(&AwsLambda, config)).await;
    let error = format!("{:?}", result.action.expect_err("an error"));
    assert!(!error.contains("very secret"), "{error}");
}
