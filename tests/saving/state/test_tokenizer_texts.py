"""An unchanged tokenizer is serialized once, and every change in place reaches the next save."""

import subprocess
from pathlib import Path

import pytest
from cli import BUILD
from cuda_double import ML_PYTHON
from waiting import DEADLINE

PRELUDE = """
import os, pickle, tokenizers
from tokenizers import Tokenizer, decoders, models, normalizers, pre_tokenizers, processors, trainers
from reitos import _state
from reitos.state.adapters import tokenizers as adapter
from reitos.state.daemon.channel import memory_file

def image(value):
    fd = memory_file("image")
    assert _state.encode({"x": value}, fd, {"globals": globals()})["x"] == ("exact", None)
    return os.pread(fd, 1 << 24, 0)

def restored(value):
    found = {}
    _state.decode(image(value), found)
    return found["x"]

def make(words="abc"):
    made = Tokenizer(models.BPE({word: number for number, word in enumerate(words)}, []))
    made.normalizer = normalizers.Sequence([normalizers.BertNormalizer()])
    made.pre_tokenizer = pre_tokenizers.ByteLevel()
    made.add_tokens(["<old>"])
    return made

adapter.install_patches(tokenizers)
trainer = trainers.BpeTrainer(show_progress=False)
"""
CHANGES = [
    "tokenizer.add_tokens(['new'])",
    "tokenizer.add_special_tokens(['<old>'])",
    "tokenizer.enable_padding(pad_id=1)",
    "tokenizer.enable_truncation(7)",
    "tokenizer.normalizer[0].lowercase = False",
    "tokenizer.pre_tokenizer.add_prefix_space = False",
    "tokenizer.post_processor = processors.ByteLevel()",
    "tokenizer.decoder = decoders.ByteLevel()",
    "tokenizer.model.dropout = 0.5",
    "tokenizer.model = make('xyz').model",
    "tokenizer.__setstate__(make('xyz').__getstate__())",
    "tokenizer.train_from_iterator(['x y'], trainer)",
    "open('text', 'w').write('x y'); tokenizer.train(['text'], trainer)",
    "Tokenizer(tokenizer.model).train_from_iterator(['x y'], trainer)",  # they share the model
    "del tokenizer; tokenizer = make('xyz')",  # it may get the same address
]


def run(code: str, folder: Path) -> None:
    environment = {"PYTHONPATH": str(BUILD / "python"), "HOME": str(folder)}
    subprocess.run([ML_PYTHON, "-c", PRELUDE + code], env=environment, cwd=folder, check=True,
                   timeout=DEADLINE)


def test_a_change_in_place_is_saved(tmp_path):
    run(f"""
for change in {CHANGES!r}:
    tokenizer = make()
    before = image(tokenizer)  # a restore would discard the kept text
    exec(change)
    assert image(tokenizer) != before, change
    assert restored(tokenizer).to_str() == pickle.loads(pickle.dumps(tokenizer)).to_str(), change

image(tokenizer)
tokenizer.model.__setstate__(make("uvw").model.__getstate__())  # it is not watched, and so must change nothing
assert restored(tokenizer).to_str() == tokenizer.to_str()
""", tmp_path)


def test_special_tokens_are_still_split_after_a_restore(tmp_path):
    run("""
for tokenizer in make(), Tokenizer(models.Unigram([("a", -1 / 7), ("b", -2.0)], 0)):
    tokenizer.add_special_tokens(["ab"])
    for is_split in False, True, False:
        tokenizer.encode_special_tokens = is_split
        found = restored(tokenizer)
        assert found.to_str() == tokenizer.to_str()
        assert found.encode("ab").tokens == (["a", "b"] if is_split else ["ab"])
""", tmp_path)


def test_an_unchanged_tokenizer_is_serialized_once(tmp_path):
    run("""
serialize, calls = Tokenizer.__getstate__, []
Tokenizer.__getstate__ = lambda self: calls.append(self) or serialize(self)
pair = make(), make("xyz")
first = image(pair)
pair[0].encode("abc")
assert image(pair) == first
assert [each.to_str() for each in restored(pair)] == [each.to_str() for each in pair]
assert calls == list(pair)
""", tmp_path)


@pytest.mark.extended
def test_nothing_is_kept_if_the_library_has_an_unknown_method(tmp_path):
    run("""
from reitos.state.adapters import _tokenizer_texts as texts
texts._kept = None
Tokenizer.prune = lambda self: None
texts.watch(adapter.CHANGES, Tokenizer, models.Model)
tokenizer = make()
assert texts.reduce(tokenizer)[2] is not texts.reduce(tokenizer)[2]
""", tmp_path)


@pytest.mark.extended
def test_a_kept_unigram_model_is_restored_exactly(tmp_path):
    run("""
tokenizer = Tokenizer(models.Unigram([(str(number), -number / 7) for number in range(200)], 0))
image(tokenizer)
assert restored(tokenizer).to_str() == tokenizer.to_str()
""", tmp_path)
