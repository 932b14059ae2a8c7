"""Calls the server of api.py with the `openai` client. See docs/how-to/serve-a-model.md."""

from openai import OpenAI

with OpenAI(base_url="http://127.0.0.1:3000/v1", api_key="unused") as client:
    question = [{"role": "user", "content": "What is the capital of France?"}]
    for chunk in client.chat.completions.create(model="smol", messages=question, stream=True):
        print(chunk.choices[0].delta.content, end="", flush=True)

    vectors = client.embeddings.create(model="minilm", input=["green tea", "black tea"]).data
    print(f"\n{len(vectors)} vectors of {len(vectors[0].embedding)} numbers")
