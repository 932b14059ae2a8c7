"""The server of the page "Serve a model" works with the real models."""

import math
import runpy

import openai
import pytest

from tests.deploy.probing import running
from tests.examples.pages import REPOSITORY, blocks
from tests.examples.shell import KILL_ALL, Command, commands, is_as_shown, shell

(SHOWN,) = (
    list(commands(block.text))
    for block in blocks()
    if block.page == "docs/how-to/serve-a-model.md" and block.language == "console"
)
COMMANDS = [command.line for command in SHOWN]
EXAMPLE = REPOSITORY / "examples/models"


@pytest.fixture(scope="module")
def client():
    with running("serve", str(EXAMPLE / "api.py"), "--http=0") as server:
        url = f"{server.said['http']}/v1"
        with openai.OpenAI(base_url=url, api_key="-", max_retries=0) as client:
            yield client
        exit_code, log = server.end()
        assert exit_code == 0, log


def chat(client, prompt, **options):
    messages = [{"role": "user", "content": prompt}]
    return client.chat.completions.create(model="smol", messages=messages, **options)


def test_the_commands_do_what_the_page_shows():
    with shell() as opened:
        for command in [*SHOWN, Command(KILL_ALL, "")]:
            code, printed = opened.run(command)
            assert code == 0, printed
            assert is_as_shown(command, printed, []), printed


def test_similar_texts_get_similar_vectors(client):
    texts = ["green tea", "black tea", "a tax return"]
    rows = client.embeddings.create(model="minilm", input=texts).data
    green_tea, black_tea, taxes = (row.embedding for row in rows)
    assert len(green_tea) == 384
    assert math.hypot(*green_tea) == pytest.approx(1, abs=1e-3)
    assert math.dist(green_tea, black_tea) < math.dist(green_tea, taxes) - 0.2


def test_the_chunks_add_up_to_the_whole_answer_with_whole_characters(client):
    # So small a model repeats a text only after examples.
    roles = ["user", "assistant"] * 3 + ["user"]
    messages = [{"role": role, "content": "お茶 🍵"} for role in roles]
    request = {"model": "smol", "messages": messages, "max_tokens": 12}
    (whole,) = client.chat.completions.create(**request).choices
    chunks = client.chat.completions.create(**request, stream=True)
    text = "".join(chunk.choices[0].delta.content for chunk in chunks)
    assert text == whole.message.content
    assert text.startswith("お茶 🍵")


def test_the_model_outlives_a_bad_prompt_and_a_client_that_hangs_up(client):
    with pytest.raises(openai.BadRequestError):
        chat(client, "tea " * 3000, stream=True)
    with chat(client, "Write a long story.", temperature=0.7, stream=True) as chunks:
        next(chunks)
    assert chat(client, "Write a long story.", max_tokens=2).choices[0].finish_reason == "length"


def test_an_error_in_the_thread_of_the_model_is_raised_and_does_not_hang():
    model = runpy.run_path(str(EXAMPLE / "language_model.py"))["LanguageModel"]()
    with pytest.raises(ValueError, match="max_new_tokens"):
        list(model.generate([{"role": "user", "content": "Hello"}], max_tokens=0, temperature=0))
