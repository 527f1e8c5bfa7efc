"""Classifies images with ResNet-18: `decode` uses the cores, and `Classify` a GPU if there is one."""

import io
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL import Image, ImageOps, UnidentifiedImageError

MODEL = "resnet18.a1_in1k"
SIZE = (224, 224)


class BadDocument(Exception):
    """Makes a dead letter without a retry."""


def decode(file: dict[str, Any]) -> dict[str, NDArray[np.uint8]]:
    """Return the central square of an image, as 224 x 224 x 3 bytes."""
    try:
        image = Image.open(io.BytesIO(file["bytes"]))
    except UnidentifiedImageError:
        raise BadDocument("the file is not an image") from None
    return {"pixels": np.asarray(ImageOps.fit(ImageOps.exif_transpose(image).convert("RGB"), SIZE))}


class Classify:
    """Loads the model once for each process. `decode` needs no PyTorch, so only this class imports it."""

    def __init__(self) -> None:
        import timm
        import torch

        self.device = "cuda" if torch.cuda.is_available() else "cpu"
        self.model = timm.create_model(MODEL, pretrained=True).eval().to(self.device)
        self.mean = torch.tensor(self.model.pretrained_cfg["mean"], device=self.device)
        self.std = torch.tensor(self.model.pretrained_cfg["std"], device=self.device)
        self.classes = timm.data.ImageNetInfo()

    def __call__(self, batch: dict[str, Any]) -> dict[str, Any]:
        """Return the likeliest class of each image, and its probability."""
        import torch

        with torch.inference_mode():
            pixels = torch.from_numpy(batch["pixels"]).to(self.device)
            inputs = ((pixels / 255 - self.mean) / self.std).permute(0, 3, 1, 2)
            scores, indexes = self.model(inputs).softmax(dim=1).max(dim=1)
        labels = [self.classes.index_to_description(index) for index in indexes.tolist()]
        return {"path": batch["path"], "label": labels, "score": scores.cpu().numpy()}
