"""The SDKs of OpenAI and Anthropic call a real model in llama.cpp. The server's own answers are the oracle."""

import contextlib
import os
import socket
import subprocess
import time
import unittest

import anthropic
import openai
from gateway import PROXY, TIMEOUT, create, send, unique

QUESTION = [{"role": "user", "content": "What is the capital of France? Tell me a long story about it."}]
LIMIT = 12


def start_server(add_cleanup):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    arguments = ["--model", os.environ["LLAMA_MODEL"], "--port", str(port), "--threads", "1", "--ctx-size", "1024"]
    server = subprocess.Popen([os.environ["LLAMA"], *arguments], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    add_cleanup(server.wait)
    add_cleanup(server.kill)
    return f"127.0.0.1:{port}"


def wait_until_loaded(address, meanwhile=lambda: time.sleep(0.05)):
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        meanwhile()
        with contextlib.suppress(OSError):
            if send(address, "GET", "/health").status == 200:
                return
    raise TimeoutError("llama.cpp has not loaded the model")


def target(address, **more):
    options = {"upstream_url": f"http://{address}/v1/chat/completions", "max_tokens": LIMIT, "temperature": 0}
    return {"route_type": "llm/v1/chat", "model": {"provider": "vllm", "name": "smol", "options": options}, **more}


def publish(plugin, config):
    name = unique("real")
    create("/services", name=name, url="http://127.0.0.1:1")
    create(f"/services/{name}/routes", paths=[f"/{name}"])
    create(f"/services/{name}/plugins", name=plugin, config=config)
    return f"http://{PROXY}/{name}"


def client(url):
    return openai.OpenAI(base_url=f"{url}/v1", api_key="none", max_retries=0)


def chat(url, **more):
    return client(url).chat.completions.create(model="smol", messages=QUESTION, **more)


class RealServer(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.address = start_server(cls.addClassCleanup)
        wait_until_loaded(cls.address)
        cls.url = publish("ai-proxy", target(cls.address))
        # The first call fills the server's cache for the prompt, as it is for all later calls.
        for _ in range(2):
            cls.direct = chat(f"http://{cls.address}", max_tokens=LIMIT, temperature=0)
        cls.text = cls.direct.choices[0].message.content

    def test_chat(self):
        self.assertRegex(self.text, "Paris|France")
        answer = chat(self.url)
        self.assertEqual((answer.choices[0].message.content, answer.usage), (self.text, self.direct.usage))
        parts = [choice.delta.content or "" for chunk in chat(self.url, stream=True) for choice in chunk.choices]
        self.assertEqual("".join(parts), self.text)

    def test_responses(self):
        responses = client(self.url).responses
        self.assertEqual(responses.create(model="smol", input=QUESTION).output_text, self.text)
        events = responses.create(model="smol", input=QUESTION, stream=True)
        self.assertEqual("".join(one.delta for one in events if one.type == "response.output_text.delta"), self.text)

    def test_messages(self):
        messages = anthropic.Anthropic(base_url=self.url, api_key="none", max_retries=0).messages
        request = {"model": "smol", "messages": QUESTION, "max_tokens": 100}
        with messages.stream(**request) as stream:
            for answer in (stream.get_final_message(), messages.create(**request)):
                seen = (answer.content[0].text, answer.stop_reason, answer.usage.output_tokens)
                self.assertEqual(seen, (self.text, "max_tokens", LIMIT))

    def test_no_client_lifts_the_limit(self):
        lifted = chat(f"http://{self.address}", max_tokens=LIMIT, temperature=0, extra_body={"n_predict": 20})
        self.assertEqual(lifted.usage.completion_tokens, 20)
        for name in ("n_predict", "max_completion_tokens", "max_tokens"):
            self.assertEqual(chat(self.url, extra_body={name: 20}).usage.completion_tokens, LIMIT, name)

    def test_the_spare_answers_while_a_server_starts(self):
        starting = start_server(self.addCleanup)
        balancer = {"algorithm": "priority", "failover_criteria": ["error", "timeout", "http_429", "http_503"]}
        targets = [target(starting, weight=2), target(self.address, weight=1)]
        url = publish("ai-proxy-advanced", {"balancer": balancer, "targets": targets})
        wait_until_loaded(starting, lambda: self.assertEqual(chat(url).usage.completion_tokens, LIMIT))
