//! Preserves the order of thinking, text and tool call blocks in an assistant turn. OpenAI's chat format has a separate
//! field for each kind, but Claude rejects a turn whose thinking blocks have moved. So a message whose order is not
//! thinking, text, tool calls gets the extra field `block_order`. If that field does not match its message, blocks may
//! move, but are never lost.

use crate::json::{Json, object};

const MEMBER: &str = "block_order";

/// The message field that holds `block_order` if the message has no thinking blocks.
const NOTES: &str = "provider_specific_fields";

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Slot {
    Thinking,
    /// A text block, with its length in bytes.
    Text(usize),
    /// Marks the end of a text block in a stream, so that the next text starts a new block.
    TextEnd,
    Call,
    /// The call or the result of a tool that Anthropic runs itself. The block is stored here because the chat format
    /// has no field for it.
    ServerTool(Json),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct BlockOrder(Vec<Slot>);

pub(crate) fn is_server_tool(block: &Json) -> bool {
    let kind = block["type"].as_str().unwrap_or_default();
    kind.ends_with("_tool_use") || kind.ends_with("_tool_result")
}

impl BlockOrder {
    /// Reads the order from a message's `thinking_blocks` and `provider_specific_fields`.
    pub fn read(thoughts: &Json, notes: &Json) -> Self {
        let mut orders = thoughts
            .items()
            .iter()
            .chain([notes])
            .map(|holder| &holder[MEMBER]);
        let slots = orders.find(|order| order.is_list()).map_or(&[][..], Json::items);
        let slot = |slot: &Json| match slot["type"].as_str()? {
            "thinking" => Some(Slot::Thinking),
            "text" => Some(Slot::Text(slot["bytes"].as_count()? as usize)),
            "text_end" => Some(Slot::TextEnd),
            "tool_use" => Some(Slot::Call),
            _ => is_server_tool(slot).then(|| Slot::ServerTool(slot.clone())),
        };
        BlockOrder(slots.iter().filter_map(slot).collect())
    }

    /// Removes the `block_order` field from a thinking block before it is sent to a provider.
    pub fn remove_from_thought(block: &mut Json) {
        block.take(MEMBER);
    }

    /// Removes the `block_order` field from a message without thinking blocks before it is sent to an OpenAI-compatible
    /// server.
    pub fn remove_from_message(message: &mut Json) {
        let was_alone = |notes: &mut Json| !notes.take(MEMBER).is_null() && notes.is_empty();
        if message.get_mut(NOTES).is_some_and(was_alone) {
            message.take(NOTES);
        }
    }

    /// Stores the order in a message, unless it is the default order. It goes into the first thinking block if there is
    /// one, because many clients send back only the message fields that they know.
    pub fn write(self, message: &mut Json) {
        if self.is_usual(1) {
            return;
        }
        let slots = self.0.into_iter().map(|slot| match slot {
            Slot::Thinking => object! {"type": "thinking"},
            Slot::Text(bytes) => object! {"type": "text", "bytes": bytes},
            Slot::TextEnd => object! {"type": "text_end"},
            Slot::Call => object! {"type": "tool_use"},
            Slot::ServerTool(block) => block,
        });
        let slots: Vec<Json> = slots.collect();
        match message.get_mut("thinking_blocks") {
            Some(Json::List(thoughts)) if !thoughts.is_empty() => thoughts[0].put(MEMBER, slots),
            _ => message.entry(NOTES).put(MEMBER, slots),
        }
    }

    /// Returns whether the order is the default: thinking blocks, then at most `texts_max` text blocks, then tool
    /// calls.
    pub fn is_usual(&self, texts_max: usize) -> bool {
        let rest = self.0.iter().skip_while(|slot| **slot == Slot::Thinking);
        let mut rest = rest.enumerate();
        let mut has_call = false;
        rest.all(|(at, slot)| {
            has_call |= *slot == Slot::Call;
            *slot == Slot::Call || (matches!(slot, Slot::Text(_)) && !has_call && at < texts_max)
        })
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the slot of a complete block.
    pub fn push(&mut self, slot: Slot) {
        self.0.push(slot);
    }

    /// Adds a slot while a response is being read. Consecutive text slots are merged.
    pub fn continue_with(&mut self, slot: Slot) {
        match (self.0.last_mut(), slot) {
            (_, Slot::Text(0)) => {}
            (Some(Slot::Text(bytes)), Slot::Text(more)) => *bytes += more,
            (None | Some(Slot::Text(_)), Slot::TextEnd) => self.0.push(Slot::TextEnd),
            (_, Slot::TextEnd) => {}
            (_, slot) => self.0.push(slot),
        }
    }

    pub fn into_slots(self) -> Vec<Slot> {
        self.0
    }

    /// Reduces the order to what the client needs to send the message back. The number of text blocks matters only if
    /// there are thinking blocks. Server tool blocks are dropped from an incomplete turn, because Anthropic rejects a
    /// server tool call without its result.
    pub fn of_whole_message(mut self, is_complete: bool) -> Self {
        let has_thoughts = self.0.contains(&Slot::Thinking);
        self.0.retain(|slot| match slot {
            Slot::TextEnd => false,
            Slot::ServerTool(_) => has_thoughts && is_complete,
            _ => true,
        });
        match !has_thoughts && self.is_usual(usize::MAX) {
            true => BlockOrder::default(),
            false => self,
        }
    }

    /// Splits the joined text of a chat message back into its blocks. The last block gets the remainder, even if the
    /// client has edited the text.
    pub fn split<'a>(&self, mut text: &'a str) -> Vec<&'a str> {
        let lengths = self.0.iter().filter_map(|slot| match slot {
            Slot::Text(bytes) => Some(*bytes),
            _ => None,
        });
        let (mut lengths, mut blocks) = (lengths.collect::<Vec<usize>>(), Vec::new());
        lengths.pop();
        for bytes in lengths {
            let end = (0..=bytes.min(text.len())).rfind(|end| text.is_char_boundary(*end));
            let (block, rest) = text.split_at(end.unwrap_or(0));
            blocks.push(block);
            text = rest;
        }
        blocks.push(text);
        blocks
    }

    /// Merges thinking, text and tool call blocks into one list in this order. `other` builds the block for any other
    /// kind of slot. Thinking blocks without a slot go first, and other blocks without a slot go last.
    pub fn arrange<T>(
        self,
        [thoughts, texts, calls]: [Vec<T>; 3],
        other: impl Fn(Slot) -> Option<T>,
    ) -> Vec<T> {
        let placed = self.0.iter().filter(|slot| **slot == Slot::Thinking).count();
        let unplaced = thoughts.len().saturating_sub(placed);
        let [mut thoughts, mut texts, mut calls] = [thoughts, texts, calls].map(Vec::into_iter);
        let mut blocks: Vec<T> = thoughts.by_ref().take(unplaced).collect();
        for slot in self.0 {
            blocks.extend(match slot {
                Slot::Thinking => thoughts.next(),
                Slot::Text(_) => texts.next(),
                Slot::Call => calls.next(),
                slot => other(slot),
            });
        }
        blocks.extend(texts.chain(calls));
        blocks
    }
}
