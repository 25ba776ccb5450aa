//! `troop route explain`: which route a request matches, and why the others do not; with `--send` also what each
//! plugin does with it.

use std::io::Write;

use serde_json::{Value, json};

use crate::args::ExplainArgs;
use crate::columns::{Column, print, render};
use crate::command::token::rows;
use crate::error::CommandError;

const ROUTES: [Column; 4] = [
    ("ROUTE", "id"),
    ("NAME", "name"),
    ("SERVICE", "service"),
    ("RESULT", "result"),
];

const STEPS: [Column; 4] = [
    ("STEP", "step"),
    ("PHASE", "phase"),
    ("MS", "ms"),
    ("RESULT", "result"),
];

pub(super) fn run(args: ExplainArgs, output: &mut dyn Write) -> Result<(), CommandError> {
    let ExplainArgs {
        method,
        url,
        headers,
        send,
        data,
        target,
    } = args;
    let headers: Vec<String> = headers
        .iter()
        .map(|(name, value)| format!("{name}:{value}"))
        .collect();
    let mut request = json!({"method": method, "url": url, "headers": headers});
    let mut explained = target.post("/troop/explain", &request)?;
    if send {
        request["body"] = json!(data);
        explained["sent"] = target.post("/troop/try", &request)?;
    }
    let text = |document: &Value| match &document["sent"] {
        Value::Null => table(document),
        sent => format!("{}\n{}", table(document), sent_text(sent)),
    };
    print(target.output, &explained, text, output)
}

/// The response, and the steps that led to it in their order.
fn sent_text(sent: &Value) -> String {
    let steps: Vec<Value> = rows(sent, "steps").iter().map(step).collect();
    let response = match &sent["response"]["status"] {
        Value::Null => format!("no response: {}", sent["error"].as_str().unwrap_or_default()),
        status => {
            // The last that responded. Without one, it was the gateway.
            let responded = rows(sent, "steps")
                .iter()
                .rfind(|step| step["result"] == "responded");
            let by = responded.map_or_else(|| "the gateway".to_owned(), name);
            format!("response {status} from {by}")
        }
    };
    format!(
        "{response} after {} ms\n\n{}",
        ms(&sent["took_us"]),
        render(&STEPS, &steps)
    )
}

fn step(step: &Value) -> Value {
    let result = match step["result"].as_str().unwrap_or_default() {
        "responded" => format!("responded {}", step["status"]),
        "failed" => format!("failed: {}", step["error"].as_str().unwrap_or_default()),
        other => other.to_owned(),
    };
    json!({ "step": name(step), "phase": step["phase"], "ms": ms(&step["took_us"]), "result": result })
}

fn name(step: &Value) -> String {
    match (step["plugin"].as_str(), step["address"].as_str()) {
        (Some(plugin), _) => plugin.to_owned(),
        (None, Some(address)) => format!("the service at {address}"),
        (None, None) => "the service".to_owned(),
    }
}

fn ms(us: &Value) -> String {
    format!("{:.2}", us.as_f64().unwrap_or_default() / 1e3)
}

/// The matching route first, then lower-priority matches, then near misses.
fn table(document: &Value) -> String {
    let found = &document["route"];
    if found.is_null() && rows(document, "routes").is_empty() {
        return "there are no routes\n".to_owned();
    }
    let lines: Vec<Value> = rows(document, "routes")
        .iter()
        .map(|route| {
            let service = &route["service"];
            let service_name = if service["name"].is_null() {
                &service["id"]
            } else {
                &service["name"]
            };
            json!({"id": route["id"], "name": route["name"], "service": service_name, "result": result(route, found)})
        })
        .collect();
    render(&ROUTES, &lines)
}

fn result(route: &Value, found: &Value) -> String {
    let misses = route["misses"].as_array().map_or(&[][..], Vec::as_slice);
    if route["id"] == *found {
        "found".to_owned()
    } else if misses.is_empty() {
        "matches, outranked".to_owned()
    } else {
        let fields: Vec<&str> = misses.iter().filter_map(Value::as_str).collect();
        format!("{} do not match", fields.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_shows_the_match_and_why_the_others_are_not() {
        let document = json!({"route": "r1", "routes": [
            {"id": "r1", "name": "a", "service": {"id": "s1", "name": "shop"}, "misses": []},
            {"id": "r2", "name": null, "service": {"id": "s2", "name": null}, "misses": []},
            {"id": "r3", "name": null, "service": null, "misses": ["hosts", "paths"]},
        ]});
        let text = table(&document);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 4, "{text}");
        assert!(
            lines[1].starts_with("r1") && lines[1].ends_with("found"),
            "{text}"
        );
        assert!(
            lines[2].contains("s2") && lines[2].ends_with("matches, outranked"),
            "{text}"
        );
        assert!(lines[3].ends_with("hosts, paths do not match"), "{text}");
        assert_eq!(
            table(&json!({"route": null, "routes": []})),
            "there are no routes\n"
        );
    }

    #[test]
    fn the_last_step_that_responded_made_the_response() {
        let step = |plugin: Option<&str>, phase: &str, result: &str| json!({"plugin": plugin, "address": "127.0.0.1:80", "phase": phase, "took_us": 1_250, "result": result, "status": 200});
        let mut steps = vec![
            step(Some("key-auth"), "access", "continued"),
            step(None, "service", "responded"),
            step(Some("cors"), "header_filter", "continued"),
        ];
        let text = |steps: &[Value]| {
            sent_text(&json!({"response": {"status": 200}, "took_us": 2_000, "steps": steps}))
        };
        let by_service = text(&steps);
        assert!(
            by_service.starts_with("response 200 from the service at 127.0.0.1:80 after 2.00 ms\n"),
            "{by_service}"
        );
        assert!(
            by_service.contains("responded 200") && by_service.contains("1.25"),
            "{by_service}"
        );
        steps.push(step(Some("exit"), "response", "responded"));
        assert!(text(&steps).starts_with("response 200 from exit "));
        assert!(text(&[]).starts_with("response 200 from the gateway "));
        let late = sent_text(&json!({"response": null, "error": "too late", "took_us": 0, "steps": []}));
        assert!(late.starts_with("no response: too late"), "{late}");
    }
}
