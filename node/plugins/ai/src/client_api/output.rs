//! What a model has written so far, as the sequence of blocks that messages and responses both have.

use super::client_tools::ClientTools;
use crate::{
    answer::{Finish, Outcome, new_call_id},
    formats::openai::REASONS,
    json::Json,
};
use std::sync::Arc;

/// The last event of a response repeats all of it. The longest have 128,000 tokens, about half a megabyte.
const OUTPUT_MAX_BYTES: usize = 4 * 1024 * 1024;

/// Each piece is searched among them. A chat may have as many calls at once.
const BLOCKS_MAX: usize = 1_024;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Kind {
    #[default]
    Text,
    Thinking,
    RedactedThinking,
    Call,
}

#[derive(Default)]
pub(super) struct Block {
    pub kind: Kind,
    /// The chat's number for it among calls or thoughts.
    index: Option<u64>,
    /// Of a call.
    pub id: String,
    pub name: String,
    /// Also thoughts and arguments.
    pub text: String,
    /// Also the data of redacted thoughts.
    pub signature: String,
}

/// What a stream tells next. The numbers are positions of blocks.
#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    Begin,
    Open(usize),
    Piece(usize, &'a str),
    Close(usize),
    End,
    Fail(&'a Json),
}

#[derive(Default)]
pub(super) struct Output {
    pub id: String,
    pub model: String,
    pub created_s: u64,
    pub tools: Arc<ClientTools>,
    pub blocks: Vec<Block>,
    /// The client has got so many blocks whole.
    pub closed: usize,
    pub finish: Option<Finish>,
    pub stop_sequence: Json,
    /// As OpenAI's chats have it.
    pub usage: Json,
    pub bytes: usize,
}

fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}

impl Block {
    /// The arguments of a call, once they are whole.
    pub fn input(&self) -> Option<Json> {
        self.text
            .trim_end()
            .ends_with('}')
            .then(|| Json::parse(self.text.as_bytes()))
            .flatten()
    }
}

impl Output {
    pub fn outcome(&self) -> Outcome {
        self.finish
            .as_ref()
            .map_or(Outcome::Stop, |finish| finish.outcome)
    }

    /// A count of the prompt's tokens in the cache.
    pub fn cached(&self, name: &str) -> u64 {
        self.usage["prompt_tokens_details"][name].as_count().unwrap_or(0)
    }

    /// Adds the choice of a chat's response or event. Thoughts without a signature are left out: Anthropic would refuse
    /// them in a later turn.
    pub fn read(&mut self, choice: &Json) -> Result<(), &'static str> {
        let message = &choice[if choice["delta"].is_null() {
            "message"
        } else {
            "delta"
        }];
        for piece in message["thinking_blocks"].items() {
            let (kind, signature) = match piece["data"].as_str() {
                Some(data) => (Kind::RedactedThinking, data),
                None => (Kind::Thinking, text(&piece["signature"])),
            };
            let index = piece["index"].as_count();
            self.bytes += signature.len();
            let continues = |block: &Block| index.is_some() && block.index == index;
            let block = self.append(kind, text(&piece["thinking"]), continues)?;
            block.index = index;
            block.signature += signature;
        }
        let parts = message["content"].items().iter().map(|part| &part["text"]);
        let texts = parts.chain([&message["content"], &message["refusal"]]).map(text);
        for piece in texts.filter(|piece| !piece.is_empty()) {
            self.append(Kind::Text, piece, |_| true)?;
        }
        for call in message["tool_calls"].items() {
            self.read_call(call)?;
        }
        if let Some(finish) = Finish::of(choice["finish_reason"].as_str().map(str::to_owned), REASONS) {
            self.finish = Some(finish);
            self.stop_sequence = choice["provider_specific_fields"]["stop_sequence"].clone();
        }
        Ok(())
    }

    fn read_call(&mut self, call: &Json) -> Result<(), &'static str> {
        let (index, id, name) = (
            call["index"].as_count(),
            text(&call["id"]),
            text(&call["function"]["name"]),
        );
        let arguments = match &call["function"]["arguments"] {
            whole @ Json::Object(_) => whole.to_string(),
            piece => text(piece).to_owned(),
        };
        if name.is_empty() && arguments.is_empty() {
            return Ok(());
        }
        self.bytes += id.len() + name.len();
        // Some servers give all calls one index, and some repeat id and name with each piece.
        let continues = |block: &Block| block.index == index && (name.is_empty() || block.id == id);
        // The next turn has only the first call, so the model makes the others again if it still needs them.
        if self.tools.are_serial
            && self
                .blocks
                .iter()
                .any(|block| block.kind == Kind::Call && !continues(block))
        {
            return Ok(());
        }
        let block = self.append(Kind::Call, &arguments, continues)?;
        if block.name.is_empty() {
            if name.is_empty() {
                return Err("the provider sent arguments for no call");
            }
            block.id = if id.is_empty() {
                new_call_id()
            } else {
                id.to_owned()
            };
            (block.index, block.name) = (index, name.to_owned());
        }
        Ok(())
    }

    /// Adds to an open block that the piece continues, or else to a new one.
    fn append(
        &mut self,
        kind: Kind,
        piece: &str,
        continues: impl Fn(&Block) -> bool,
    ) -> Result<&mut Block, &'static str> {
        self.bytes += piece.len();
        if self.bytes > OUTPUT_MAX_BYTES || self.blocks.len() > BLOCKS_MAX {
            return Err("the response is too large to be translated");
        }
        let count = self.blocks.len();
        let found =
            (self.closed..count).rfind(|at| self.blocks[*at].kind == kind && continues(&self.blocks[*at]));
        if found.is_none() {
            self.blocks.push(Block {
                kind,
                ..Block::default()
            });
        }
        let block = &mut self.blocks[found.unwrap_or(count)];
        block.text += piece;
        Ok(block)
    }

    /// Clients must not run a tool with half of its arguments, so those are an error unless the outcome tells of them.
    pub fn end_calls(&mut self) -> Result<(), &'static str> {
        if self.outcome() != Outcome::Stop {
            return Ok(());
        }
        for call in self.blocks.iter_mut().filter(|block| block.kind == Kind::Call) {
            if call.text.trim().is_empty() {
                call.text += "{}";
            }
            call.input()
                .ok_or("the model called a tool with arguments that are no JSON object")?;
        }
        Ok(())
    }
}
