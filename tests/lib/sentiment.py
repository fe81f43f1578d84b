"""A real sentiment classifier from Hugging Face, and synthetic film reviews for it."""

import itertools
import random

MODEL = "distilbert/distilbert-base-uncased-finetuned-sst-2-english"
SUBJECTS = "plot", "acting", "score", "ending", "script", "cast", "pacing", "dialogue", "opening", "camera work"
DEGREES = "", "rather ", "never ", "not at all ", "surprisingly "
OPINIONS = "dull", "moving", "clumsy", "superb", "predictable", "funny", "tiresome", "elegant"
ENDINGS = ".", ", I think.", " from start to finish.", ", whatever the critics say.", " for a first film."


def make_sentences(count):
    """Up to 2,000 different ones."""
    parts = itertools.product(SUBJECTS, DEGREES, OPINIONS, ENDINGS)
    return random.Random(0).sample(["The {} was {}{}{}".format(*words) for words in parts], count)


def load_model():
    import torch
    from transformers import AutoModelForSequenceClassification, AutoTokenizer
    from transformers.utils import logging

    logging.disable_progress_bar()
    torch.set_num_threads(1)  # the rounding of sums depends on the number of threads
    return AutoTokenizer.from_pretrained(MODEL), AutoModelForSequenceClassification.from_pretrained(MODEL)


def classify_batch(state, sentences):
    """Returns each one's label and its probability."""
    import torch

    tokenizer, model = state
    with torch.inference_mode():
        scores, labels = (
            model(**tokenizer(sentences, padding=True, return_tensors="pt")).logits.softmax(1).max(1)
        )
    return [(model.config.id2label[label], score) for label, score in zip(labels.tolist(), scores.tolist())]


def classify(state, sentence):
    return classify_batch(state, [sentence])[0]
