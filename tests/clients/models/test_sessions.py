"""Sessions with streamed calls of tools through key, guard, budget and failover. Libraries get only a URL and a key."""

import json
import unittest

import anthropic
import openai
from gateway import create, unique
from providers import Anthropic, Bedrock, Gemini, OpenAi
from test_limits import Balanced

PROVIDERS = (OpenAi, Anthropic, Bedrock, Gemini)
SCHEMA = {"type": "object", "properties": {"path": {"type": "string"}}}
ARGUMENTS, RESULT, DENIED = {"path": "note"}, "marmalade", "swordfish"
KEY_AUTH = {"key_names": ["x-api-key"], "key_in_bearer": True}


def guarded(provider, first, **more):
    """A route whose budget is enough for two calls, and a key for it."""
    key = unique("key")
    consumer = create("/consumers", username=unique("consumer"))
    create(f"/consumers/{consumer['id']}/key-auth", key=key)
    plugins = {"key-auth": KEY_AUTH, "ai-prompt-guard": {"deny_patterns": [DENIED]}}
    return Balanced(provider, first, plugins, **more), key


def streams_call(provider, name, arguments):
    text = json.dumps(arguments)
    pieces = text[:4], text[4:]
    if isinstance(provider, Anthropic):
        thinking = {"type": "thinking", "thinking": ""}, {"type": "signature_delta", "signature": "c2ln"}
        call = [{"type": "tool_use", "id": "c", "name": name, "input": {}}]
        call += [{"type": "input_json_delta", "partial_json": piece} for piece in pieces]
        provider.streams("tool_use", blocks=[thinking, call])
    elif isinstance(provider, Bedrock):
        start = {"contentBlockIndex": 0, "start": {"toolUse": {"toolUseId": "c", "name": name}}}
        deltas = [{"contentBlockIndex": 0, "delta": {"toolUse": {"input": piece}}} for piece in pieces]
        events = [{"contentBlockStart": start}, *({"contentBlockDelta": delta} for delta in deltas)]
        provider.streams("tool_use", events=[*events, {"contentBlockStop": {"contentBlockIndex": 0}}])
    elif isinstance(provider, Gemini):
        provider.streams(parts=[{"functionCall": {"name": name, "args": arguments}, "thoughtSignature": "c2ln"}])
    else:
        calls = [{"index": 0, "id": "c", "type": "function", "function": {"name": name, "arguments": ""}}]
        calls += [{"index": 0, "function": {"arguments": piece}} for piece in pieces]
        deltas = [{"role": "assistant"}, *({"tool_calls": [call]} for call in calls)]
        chunks = [provider.chunk(choices=[{"index": 0, "delta": delta}]) for delta in deltas]
        last = provider.chunk(choices=[{"index": 0, "delta": {}, "finish_reason": "tool_calls"}])
        provider.route.events([*chunks, *provider.ending(last)], done=True)


def chat_turn(client, history):
    """Like the next two, returns the model's text, or the arguments of a call that it adds to `history` with its result."""
    tools = [{"type": "function", "function": {"name": "read", "parameters": SCHEMA}}]
    with client.chat.completions.stream(model="any", messages=history, tools=tools) as stream:
        message = stream.get_final_completion().choices[0].message
    if not message.tool_calls:
        return message.content
    history += [message, {"role": "tool", "tool_call_id": message.tool_calls[0].id, "content": RESULT}]
    return json.loads(message.tool_calls[0].function.arguments)


def responses_turn(client, history):
    tools = [{"type": "function", "name": "read", "parameters": SCHEMA}]
    with client.responses.stream(model="any", input=history, tools=tools, parallel_tool_calls=False) as stream:
        response = stream.get_final_response()
    call = response.output[-1]
    if call.type != "function_call":
        return response.output_text
    history += [*response.output, {"type": "function_call_output", "call_id": call.call_id, "output": RESULT}]
    return json.loads(call.arguments)


def messages_turn(client, history):
    tools = [{"name": "read", "input_schema": SCHEMA}]
    with client.messages.stream(model="any", max_tokens=9, messages=history, tools=tools) as stream:
        message = stream.get_final_message()
    last = message.content[-1]
    if message.stop_reason != "tool_use":
        return last.text
    result = {"type": "tool_result", "tool_use_id": last.id, "content": RESULT}
    history += [{"role": "assistant", "content": message.content}, {"role": "user", "content": [result]}]
    return last.input


class Sessions(unittest.TestCase):
    def check(self, library, path, turn, kinds=PROVIDERS, **more):
        first = kinds[0]()
        for kind in kinds:
            with self.subTest(kind.__name__):
                provider, history = kind(), [{"role": "user", "content": "q"}]
                first.route.server.seen.clear()
                route, key = guarded(provider, first, **more)
                client = library.Client(base_url=route.url + path, api_key=key)
                with self.assertRaises(library.AuthenticationError):
                    turn(client.with_options(api_key="other"), history)
                with self.assertRaisesRegex(library.BadRequestError, "bad request"):
                    turn(client, [{"role": "user", "content": DENIED}])
                streams_call(provider, "read", ARGUMENTS)
                self.assertEqual(turn(client, history), ARGUMENTS)
                provider.streams()
                self.assertEqual(turn(client, history), "a")
                # Without a translation, what a library adds to its history is its maker's to judge.
                if not more and (kind, turn) != (OpenAi, chat_turn):
                    provider.check(provider.route.seen.json())
                self.assertIn(RESULT.encode(), provider.route.seen.body)
                self.assertNotIn(key, str(provider.route.seen.headers))
                self.assertEqual((len(first.route.server.seen), route.spent()), (2, (14, 0)))
                with self.assertRaisesRegex(library.RateLimitError, "is used up"):
                    turn(client, history)
                self.assertIn(provider.model, [model.id for model in client.models.list()])

    def test_chats(self):
        self.check(openai, "/v1", chat_turn)

    def test_responses(self):
        self.check(openai, "/v1", responses_turn)

    def test_messages(self):
        self.check(anthropic, "", messages_turn)

    def test_messages_without_translation(self):
        self.check(anthropic, "", messages_turn, [Anthropic], llm_format="anthropic")

    def test_a_providers_error_has_anthropics_form(self):
        route = OpenAi().route
        route.answer({"error": {"message": "m", "code": "context_length_exceeded"}}, status=400)
        with self.assertRaises(anthropic.BadRequestError) as refused:
            messages_turn(anthropic.Client(base_url=route.url, api_key="k"), [{"role": "user", "content": "q"}])
        error = {"type": "invalid_request_error", "message": "prompt is too long: m"}
        self.assertEqual(refused.exception.body, {"type": "error", "error": error})

    def test_agents_tell_each_other_nothing_denied_and_their_key_overrides_none(self):
        provider = OpenAi()
        provider.route.target["auth"]["allow_override"] = True
        route, key = guarded(provider, OpenAi())
        client = openai.Client(base_url=route.url, api_key=key)

        def tell(text):
            part = {"type": "encrypted_content", "encrypted_content": text}
            return responses_turn(client, [{"type": "agent_message", "content": [part]}])

        provider.streams()
        self.assertEqual(tell("q"), "a")
        self.assertEqual(provider.route.seen.headers["Authorization"], "Bearer ours")
        with self.assertRaisesRegex(openai.BadRequestError, "bad request"):
            tell(DENIED)
