//! `aws-lambda`: calls a function of AWS Lambda and responds with its result.

mod event;
mod handler;
mod result;

use super::keepalive;
use std::sync::Arc;
use troop_plugin_api::{Handler, Misconfigured, Plugin, Setup};
use troop_plugins_shared::config::ssl_verify;
use troop_schema::{
    Bound, Category, Check, Descriptor, Effect, Field, PluginSchema, Privilege, TrafficEffect, typedef,
};

const DESCRIPTOR: Descriptor = Descriptor::new(Category::Changes, Effect::Forwards)
    .extra_kib(2)
    .summary("Requests call a function of AWS.")
    .privilege(Privilege::CloudIdentity)
    .essential("function_name aws_region aws_key aws_secret aws_assume_role_arn");

pub struct AwsLambda;

impl Plugin for AwsLambda {
    fn name(&self) -> &'static str {
        "aws-lambda"
    }

    fn priority(&self) -> i32 {
        750
    }

    fn schema(&self) -> PluginSchema {
        schema()
            .described(DESCRIPTOR)
            .on_traffic(TrafficEffect::Bounds(Bound::Unmeasured), "timeout")
    }

    fn configure(&self, setup: &Setup<'_>) -> Result<Arc<dyn Handler>, Misconfigured> {
        Ok(Arc::new(handler::Function::configure(setup, self)?))
    }
}

fn switch(default: bool, text: &'static str) -> Field {
    Field::boolean().default(default).describe(text)
}

/// The schema has the same fields as Kong's plugin. Kong: `log_type` defaults to `Tail`, and `empty_arrays_mode` to `legacy`.
fn schema() -> PluginSchema {
    let secret = |text| Field::string().secret().referenceable().describe(text);
    let fields = vec![
        (
            "timeout",
            Field::number()
                .required()
                .default(60_000)
                .describe("Timeout for invoking the function, in ms."),
        ),
        (
            "keepalive",
            Field::number()
                .required()
                .default(60_000)
                .describe(keepalive::ABOUT),
        ),
        (
            "aws_key",
            secret(
                "AWS access key id. If null, the node gets credentials from its environment, the \
                    container agent or the instance metadata service.",
            ),
        ),
        (
            "aws_secret",
            secret("AWS secret access key that belongs to `aws_key`."),
        ),
        (
            "aws_assume_role_arn",
            secret("ARN of an IAM role to assume for calling the function. If null, no role is assumed."),
        ),
        (
            "aws_role_session_name",
            Field::string()
                .default("kong")
                .describe("Session name that is used when assuming `aws_assume_role_arn`."),
        ),
        (
            "aws_sts_endpoint_url",
            typedef::url().describe(
                "URL of the AWS Security Token Service (STS). If null, the region's \
                                     endpoint is used.",
            ),
        ),
        (
            "aws_region",
            typedef::host().describe(
                "AWS region of the function. If null, the node's environment variable \
                                      `AWS_REGION` is used.",
            ),
        ),
        (
            "function_name",
            Field::string().describe("Name or ARN of the function."),
        ),
        (
            "qualifier",
            Field::string().describe("Version or alias of the function; null means the latest version."),
        ),
        (
            "invocation_type",
            Field::string()
                .required()
                .default("RequestResponse")
                .one_of(["RequestResponse", "Event", "DryRun"])
                .describe(
                    "`RequestResponse` waits for the function's result, `Event` invokes the function \
                           asynchronously, and `DryRun` only checks permissions.",
                ),
        ),
        (
            "log_type",
            Field::string()
                .required()
                .default("None")
                .one_of(["Tail", "None"])
                .protects_when("None")
                .describe("With `Tail`, every client gets the last part of the function's log in a response header."),
        ),
        (
            "host",
            typedef::host().describe(
                "Host to call instead of AWS, such as `localhost`. This host's certificate is verified \
                 unless `ssl_verify` is false, whereas AWS's certificate is always verified.",
            ),
        ),
        (
            "port",
            typedef::port()
                .default(443)
                .describe("Port of the Lambda endpoint."),
        ),
        (
            "disable_https",
            switch(false, "Whether the function is called without TLS.").protects_when(false),
        ),
        (
            "unhandled_status",
            Field::integer()
                .between(100, 999)
                .describe("Status code that is returned if the function fails. If null, 200 is used."),
        ),
        (
            "forward_request_method",
            switch(
                false,
                "Whether the request method is passed to the function in `request_method`.",
            ),
        ),
        (
            "forward_request_uri",
            switch(
                false,
                "Whether the request path and query are passed to the function in `request_uri` \
                           and `request_uri_args`.",
            ),
        ),
        (
            "forward_request_headers",
            switch(
                false,
                "Whether the request headers are passed to the function in `request_headers`.",
            ),
        ),
        (
            "forward_request_body",
            switch(
                false,
                "Whether the function's event contains the request body, under the keys `request_body` (raw) \
                 and `request_body_args` (parsed).",
            ),
        ),
        (
            "is_proxy_integration",
            switch(
                false,
                "Whether the function returns an object that specifies the status, headers and \
                           body of the response.",
            ),
        ),
        (
            "awsgateway_compatible",
            switch(
                false,
                "Whether the function gets the request in the event format of Amazon API Gateway.",
            ),
        ),
        ("ssl_verify", ssl_verify()),
        (
            "proxy_url",
            typedef::url().describe("HTTP proxy to call the function through."),
        ),
        (
            "skip_large_bodies",
            switch(
                true,
                "Has no effect. The plugin never skips a large request body. If it has to read a body of \
                 more than 8 MiB, the client gets a 413.",
            ),
        ),
        (
            "base64_encode_body",
            switch(
                true,
                "Whether binary request bodies are passed to the function in base64. With \
                 `awsgateway_compatible`, text bodies are encoded too.",
            ),
        ),
        (
            "aws_imds_protocol_version",
            Field::string()
                .required()
                .default("v1")
                .one_of(["v1", "v2"])
                .describe("Protocol version of the EC2 instance metadata service (IMDS)."),
        ),
        (
            "empty_arrays_mode",
            Field::string()
                .required()
                .default("correct")
                .one_of(["legacy", "correct"])
                .protects_when("correct")
                .describe(
                    "With `legacy`, empty JSON arrays in the function's result are converted to empty \
                     objects. With `correct`, they remain arrays.",
                ),
        ),
    ];
    PluginSchema::new("aws-lambda", fields)
        .check(Check::MutuallyRequired(vec![
            "config.aws_key",
            "config.aws_secret",
        ]))
        .check(Check::in_own_words(vec!["config.proxy_url"], |record| {
            let url = record
                .get("config")
                .and_then(|config| config["proxy_url"].as_str());
            match url {
                Some(url) if !url.starts_with("http://") => Err("proxy_url scheme must be http".to_owned()),
                _ => Ok(()),
            }
        }))
}
