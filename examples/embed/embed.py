"""Turns texts into vectors with all-MiniLM-L6-v2."""

import numpy as np
import onnxruntime
from huggingface_hub import hf_hub_download
from numpy.typing import NDArray
from tokenizers import Padding, Tokenizer

MODEL = "Xenova/all-MiniLM-L6-v2"


class Embed:
    """Loads the model once for each process."""

    def __init__(self) -> None:
        tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
        tokenizer.padding = Padding()  # to the longest text of each batch
        self.tokenizer = tokenizer.compile()
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = 1  # weir runs a process for each core.
        self.session = onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"), options)

    def __call__(self, docs: list[dict[str, str]]) -> NDArray[np.float32]:
        """Return a unit vector for the text of each document."""
        encodings = self.tokenizer.encode_batch([doc["text"] for doc in docs])
        ids = np.array([encoding.ids for encoding in encodings], dtype=np.int64)
        mask = np.array([encoding.attention_mask for encoding in encodings], dtype=np.int64)
        inputs = {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)}
        token_vectors = self.session.run(None, inputs)[0]
        sums = (token_vectors * mask[:, :, None]).sum(axis=1)
        return np.asarray(sums / np.linalg.norm(sums, axis=1, keepdims=True), dtype=np.float32)
