//! A provider of models that behaves as a test tells it. Each call takes 10 tokens of prompt and 20 of completion.

use serde_json::{Value, json};
use std::{
    io::{Result, Write as _},
    net::TcpStream,
    sync::{Arc, Condvar, Mutex, MutexGuard},
};
use troop_tests::{
    admin::merged,
    deadline::{DEADLINE, eventually},
    listener::Listener,
    received::{Received, Requests},
};

pub const CALL_TOKENS: u64 = 30;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Behaviour {
    #[default]
    Answers,
    Status(u16),
    /// With 429 and `Retry-After`.
    AsksForPause,
    /// With the status 200.
    ReportsOverload,
    /// Until it is told something else.
    Waits,
    /// Sends the text of a stream, and the rest when it is told something else.
    WaitsInStream,
    Closes,
    ClosesAfterHead,
    SendsNonsense,
}

#[derive(Default)]
struct State {
    behaviour: Behaviour,
    requests: Vec<Received>,
}

type SharedState = Arc<(Mutex<State>, Condvar)>;

pub struct Provider {
    pub listener: Listener,
    state: SharedState,
}

impl Provider {
    pub fn start(behaviour: Behaviour) -> Self {
        let state = SharedState::default();
        let own = Arc::clone(&state);
        let listener = Listener::start(move |stream, _| serve(stream, &own));
        let provider = Provider { listener, state };
        provider.set(behaviour);
        provider
    }

    pub fn set(&self, behaviour: Behaviour) {
        lock(&self.state).behaviour = behaviour;
        self.state.1.notify_all();
    }

    pub fn requests(&self) -> Vec<Received> {
        lock(&self.state).requests.clone()
    }

    pub fn wait_for_requests(&self, count: usize) {
        eventually(DEADLINE, &format!("the provider has {count} requests"), || {
            let seen = self.requests().len();
            (seen >= count).then_some(()).ok_or(seen)
        });
    }

    /// A model `name` of `openai` or `anthropic` here. Its key is `key-of-{name}`, and a call costs 0.05.
    pub fn target(&self, provider: &str, name: &str, changes: Value) -> Value {
        let (header, path) = match provider {
            "anthropic" => ("x-api-key", "/v1/messages"),
            _ => ("authorization", "/"),
        };
        let options = json!({
            "upstream_url": format!("http://{}{path}", self.listener.address()),
            "anthropic_version": "2023-06-01", "input_cost": 1_000, "output_cost": 2_000,
        });
        let target = json!({
            "route_type": "llm/v1/chat", "model": {"provider": provider, "name": name, "options": options},
            "auth": {"header_name": header, "header_value": format!("key-of-{name}")},
        });
        merged(target, changes)
    }

    /// The configuration of `ai-proxy` for it.
    pub fn proxy(&self) -> (&'static str, Value) {
        ("ai-proxy", self.target("openai", "m", json!({})))
    }
}

fn lock(state: &SharedState) -> MutexGuard<'_, State> {
    state.0.lock().expect("the state")
}

fn wait_while(state: &SharedState, behaviour: Behaviour) -> Behaviour {
    let waited = state
        .1
        .wait_while(lock(state), |state| state.behaviour == behaviour);
    waited.expect("the state").behaviour
}

fn serve(mut stream: &TcpStream, state: &SharedState) -> Result<()> {
    let request = Requests::new(stream).read()?;
    lock(state).requests.push(request.clone());
    let head = |status: u16, kind: &str| {
        format!("HTTP/1.1 {status} X\r\nContent-Type: {kind}\r\nConnection: close\r\n")
    };
    let whole = |status: u16, body: Value| {
        let body = body.to_string();
        format!(
            "{}Content-Length: {}\r\n\r\n{body}",
            head(status, "application/json"),
            body.len()
        )
    };
    let usage = json!({"prompt_tokens": 10, "completion_tokens": 20});
    let response = match wait_while(state, Behaviour::Waits) {
        Behaviour::Status(status) => whole(status, json!({"error": {"message": format!("status {status}")}})),
        Behaviour::AsksForPause => head(429, "text/plain") + "Retry-After: 300\r\nContent-Length: 0\r\n\r\n",
        Behaviour::ReportsOverload => {
            let error = json!({"type": "error", "error": {"type": "overloaded_error"}});
            if request.json()["stream"] == true {
                write!(stream, "{}\r\nevent: error\n", head(200, "text/event-stream"))?;
                format!("data: {error}\n\n")
            } else {
                whole(200, error)
            }
        }
        Behaviour::Closes => String::new(),
        Behaviour::ClosesAfterHead => head(200, "text/event-stream") + "Content-Length: 100\r\n\r\n",
        Behaviour::SendsNonsense => "nonsense\r\n\r\n".to_owned(),
        _ if request.path().ends_with("/messages") => {
            let usage = json!({"input_tokens": 10, "output_tokens": 20});
            let content = json!([{"type": "text", "text": "Hello"}]);
            whole(
                200,
                json!({"content": content, "stop_reason": "end_turn", "usage": usage}),
            )
        }
        _ if request.json()["stream"] == true => {
            let text =
                json!({"choices": [{"delta": {"content": "Hello".repeat(60)}, "finish_reason": "stop"}]});
            write!(stream, "{}\r\ndata: {text}\n\n", head(200, "text/event-stream"))?;
            wait_while(state, Behaviour::WaitsInStream);
            if request.json()["stream_options"]["include_usage"] == true {
                write!(stream, "data: {}\n\n", json!({"choices": [], "usage": usage}))?;
            }
            "data: [DONE]\n\n".to_owned()
        }
        _ => whole(
            200,
            json!({"choices": [{"message": {"content": "Hello"}}], "usage": usage}),
        ),
    };
    stream.write_all(response.as_bytes())
}
