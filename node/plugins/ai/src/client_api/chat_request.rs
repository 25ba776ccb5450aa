//! Builds a chat in OpenAI's format from the blocks or items of another API.

use crate::{
    formats::Format,
    json::{Json, object},
    members::Members,
    model::Model,
};
use indexmap::IndexMap;

pub(super) struct ChatRequest {
    /// All members but messages and tools.
    pub settings: Json,
    /// By their names, as agents change them within a chat.
    pub tools: IndexMap<String, Json>,
    /// Only Claude takes marks for its cache, its signed thoughts, and files in the results of tools.
    pub is_for_claude: bool,
    /// Most servers refuse a message of the system that is not the first.
    takes_late_system: bool,
    messages: Vec<Json>,
    /// Of the last results, for other models. They follow the results as a message of the user.
    files: Vec<Json>,
}

pub(super) fn text_part(text: String) -> Json {
    object! {"type": "text", "text": text}
}

impl ChatRequest {
    /// Takes the members that all APIs have.
    pub fn new(request: &mut Members, model: &Model) -> Self {
        let mut settings =
            request.renamed(&["model", "stream", "temperature", "top_p"].map(|name| (name, name)));
        if let Some((key, _)) = &model.auth.body {
            settings.put(key, request.take(key));
        }
        let name = model.name.as_deref().or(settings["model"].as_str());
        let is_on_bedrock =
            model.format == Format::Bedrock && name.is_some_and(|name| name.contains("claude"));
        ChatRequest {
            settings,
            is_for_claude: is_on_bedrock || model.format == Format::Anthropic,
            takes_late_system: matches!(&*model.provider, "openai" | "azure"),
            tools: IndexMap::new(),
            messages: Vec::new(),
            files: Vec::new(),
        }
    }

    /// Adds to a list of the last message, or of a new one if another role spoke last.
    pub fn add(&mut self, role: &str, list: &str, item: Json) {
        if role == "system" && !self.takes_late_system {
            if self.messages.first().is_none_or(|first| first["role"] != role) {
                self.messages.insert(0, object! {"role": role});
            }
            self.messages[0].entry(list).push(item);
            return;
        }
        self.end_results();
        if self.messages.last().is_none_or(|last| last["role"] != role) {
            self.messages.push(object! {"role": role});
        }
        if let Some(last) = self.messages.last_mut() {
            last.entry(list).push(item);
        }
    }

    pub fn add_thinking(&mut self, block: Json) {
        if self.is_for_claude {
            self.add("assistant", "thinking_blocks", block);
        }
    }

    pub fn add_result(&mut self, id: String, parts: Vec<Json>, cache: Json) {
        let stays = |part: &Json| self.is_for_claude || part["type"] == "text";
        let (parts, files): (Vec<Json>, Vec<Json>) = parts.into_iter().partition(stays);
        self.files.extend(files);
        self.messages
            .push(object! {"role": "tool", "tool_call_id": id, "content": parts, "cache_control": cache});
    }

    fn end_results(&mut self) {
        if !self.files.is_empty() {
            let files = std::mem::take(&mut self.files);
            self.messages.push(object! {"role": "user", "content": files});
        }
    }

    pub fn finish(mut self) -> Json {
        self.end_results();
        // Not all servers take a list of parts. Claude's cache needs the same parts in each turn.
        if !self.is_for_claude {
            for content in self
                .messages
                .iter_mut()
                .filter_map(|message| message.get_mut("content"))
            {
                let texts: Option<Vec<&str>> =
                    content.items().iter().map(|part| part["text"].as_str()).collect();
                if let Some(text) = texts.map(|texts| texts.join("\n")) {
                    *content = text.into();
                }
            }
        }
        for tool in self.tools.into_values() {
            self.settings.entry("tools").push(tool);
        }
        // OpenAI refuses them without tools.
        if self.settings["tools"].is_null() {
            self.settings.take("parallel_tool_calls");
            if matches!(self.settings["tool_choice"].as_str(), Some("auto" | "none")) {
                self.settings.take("tool_choice");
            }
        }
        self.settings.put("messages", self.messages);
        self.settings
    }
}

/// Takes a list of parts. A string stands for one part of the type `text`.
pub(super) fn take_parts(holder: &mut Members, name: &str) -> Result<Vec<Members>, String> {
    if holder.get(name).as_str().is_none() {
        return holder.objects(name);
    }
    let part = text_part(holder.required_text(name)?);
    Ok(vec![Members::of(part, holder.path_of(name))?])
}
