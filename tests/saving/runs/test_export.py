"""`reitos runs export` for one process: the formats, a script's final state, and real libraries' models."""

import pickle
import signal
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from cli import BUILD, Cli
from cuda_double import ML_PYTHON, CudaDouble
from long_cells import CUES, install_cues
from waiting import scaled

KILLED = -signal.SIGKILL
LOOP = """
    weights = []
    for step in range(5):
        weights.append(step)
        save_if(step == 1)
        kill_if(step == 3 and "kill" in sys.argv)
"""
TINY_GPT = """
import torch, transformers, tokenizers
def make_base():
    torch.manual_seed(0)
    config = transformers.GPT2Config(vocab_size=8, n_positions=8, n_embd=8, n_layer=1, n_head=1)
    return transformers.GPT2LMHeadModel(config)
def make_tokenizer():
    words = tokenizers.models.WordLevel({word: n for n, word in enumerate("abcdefgh")}, "a")
    return transformers.PreTrainedTokenizerFast(tokenizer_object=tokenizers.Tokenizer(words))
IDS = torch.tensor([[1, 2, 3, 4]])
"""


class Project(Cli):
    def __init__(self):
        super().__init__()
        self.env.update(PYTHONPATH=install_cues(self.home), REITOS_STATE_AUTOSAVE="1000000", HF_HUB_OFFLINE="1",
                        OMP_NUM_THREADS="1")

    def train(self, source, *arguments, rc=0, uses_torch=False):
        if uses_torch:
            self.env["REITOS_PYTHON"] = str(ML_PYTHON)
        (self.work / "train.py").write_text(f"{CUES}\nimport sys\n{source}")
        return self("run", "train.py", "--resume", "--", *arguments, rc=rc, timeout=scaled(600))

    def export(self, *words, rc=0):
        """A failure must leave the folder as it was."""
        before = set(self.work.iterdir())
        done = self("runs", "export", "train.py", *words, rc=rc, timeout=scaled(600))
        assert rc == 0 or set(self.work.iterdir()) == before
        assert "Traceback" not in done.err
        return done

    def check_without_reitos(self, source):
        env = {"HOME": str(self.home), "HF_HUB_OFFLINE": "1", "OMP_NUM_THREADS": "1"}
        source = f"import importlib.util\nassert not importlib.util.find_spec('reitos')\n{source}"
        subprocess.run([ML_PYTHON, "-c", source], cwd=self.work, env=env, check=True, timeout=scaled(600))


@pytest.fixture
def project():
    with closing(Project()) as made:
        yield made


# ---- the final state ----


def test_the_final_state_is_exported_and_never_continued(project):
    source = f"print('start')\nif True:{LOOP}"
    project.train(source)
    project.export("weights", "final.json")
    first, last = project.json("runs", "show", "train.py")["savepoints"]
    assert (last["position"], last["resumable"]) == ("end", False)
    project.export("weights", "first.json", "--from", first["version"])
    assert (project.read("first.json"), project.read("final.json")) == ([0, 1], [0, 1, 2, 3, 4])
    assert "only be exported" in project("run", "train.py", "--resume", "--from", last["version"], rc=2).err

    again = project.train(source)  # it takes no savepoint, because the cue has been used
    assert (again.out, again.err) == ("start\n", "")
    project.export("weights", "stale.json", rc=1)


def test_a_short_script_saves_nothing(project):
    project.train("weights = [1]")
    assert all(run["versions"] == 0 for run in project.json("runs")["runs"])


@pytest.mark.parametrize("is_continued", [False, True])
def test_the_final_state_has_the_variables_of_main(project, is_continued):
    source = f"def train():{LOOP}def main():\n    return train()\nif __name__:\n    sys.exit(main())"
    arguments = ["kill"] * is_continued
    if is_continued:
        project.train(source, *arguments, rc=KILLED)
    project.train(source, *arguments)
    project.export("weights", "final.json")
    assert project.read("final.json") == [0, 1, 2, 3, 4]


@pytest.mark.parametrize("calls", ["train()\nprint('next')", "[train(), print('next')]",
                                   "for _ in range(1):\n    train()\n    print('next')"])
def test_a_function_that_other_code_follows_frees_its_variables(project, calls):
    source = f"class Big:\n    def __del__(self): print('freed')\ndef train():\n    big = Big(){LOOP}{calls}"
    assert project.train(source).out == "freed\nnext\n"
    assert "--from" in project.export("weights", "final.json", rc=1).err


def test_a_final_state_that_cannot_be_saved_does_not_fail_the_script(project):
    source = f"if True:{LOOP}class Odd:\n    def __reduce__(self): sys.exit(3)\nodd = Odd()"
    project.train(source)
    assert [run["state"] for run in project.json("runs")["runs"]] == ["finished"]


# ---- formats ----


def test_a_name_gets_its_format_or_is_refused(project):
    project.train(f"class Own: pass\nown = Own()\nif True:{LOOP}", "kill", rc=KILLED)
    for ending in "bin", "CKPT", "h5", "onnx", "gguf", "csv", "pth.tar", "pkl.gz":
        assert "does not write" in project.export("weights", f"w.{ending}", rc=1).err
    assert "save_pretrained" in project.export("weights", "folder/", rc=1).err
    project.export("own", "own.pkl", rc=1)
    project.export("weights", "absent/w.json", rc=1)
    project.export("weights", rc=2)
    project.export("weights", "W.JSON")
    assert project.read("W.JSON") == [0, 1]
    assert project.export("weights", "w.pkl").err == ""
    assert "is a pickle" in project.export("weights", "w.dat").err
    assert pickle.loads((project.work / "w.dat").read_bytes()) == [0, 1]
    assert "No model" in project.export().out


def test_tensors_in_each_format(tmp_path):
    """One process for all, because PyTorch takes seconds to import."""
    subprocess.run([ML_PYTHON, Path(__file__).with_name("export_formats.py")], cwd=tmp_path, check=True,
                   env={"PYTHONPATH": str(BUILD / "python"), "OMP_NUM_THREADS": "1"}, timeout=scaled(600))


# ---- libraries ----


def test_a_lora_fine_tuning_gives_the_same_outputs_without_reitos(project):
    project.train(TINY_GPT + """
import peft
def main():
    make_base().save_pretrained("base")
    tokenizer = make_tokenizer()
    base = transformers.GPT2LMHeadModel.from_pretrained("base")
    model = peft.get_peft_model(base, peft.LoraConfig(r=2, task_type="CAUSAL_LM", fan_in_fan_out=True))
    optimizer = torch.optim.AdamW(model.parameters(), 0.1)
    for step in range(4):
        model(IDS, labels=IDS).loss.backward()
        optimizer.step()
        optimizer.zero_grad()
        save_if(step == 1)
    torch.save([model.eval()(IDS).logits, make_base().eval()(IDS).logits], "expected.pt")
main()
""", uses_torch=True)
    project.export("model", "lora-v1.5")
    project.check_without_reitos("""
import peft, torch, transformers
model = peft.PeftModel.from_pretrained(transformers.GPT2LMHeadModel.from_pretrained("base"), "lora-v1.5")
tuned, untuned = torch.load("expected.pt")
assert torch.equal(model(torch.tensor([[1, 2, 3, 4]])).logits, tuned) and not torch.equal(tuned, untuned)
assert transformers.AutoTokenizer.from_pretrained("lora-v1.5").convert_tokens_to_ids("c") == 2
""")


TRAINERS = {
    "trainer": """
class Save(transformers.TrainerCallback):
    def on_step_end(self, args, state, control, **rest):
        save_if(state.global_step == 2)
options = transformers.TrainingArguments("out", max_steps=4, report_to=[], save_strategy="no", use_cpu=True)
holder = transformers.Trainer(model, options, train_dataset=[{"input_ids": IDS[0], "labels": IDS[0]}] * 8,
                              processing_class=make_tokenizer(), callbacks=[Save()],
                              data_collator=transformers.default_data_collator)
holder.train()
""",
    "lightning": """
import lightning
class Task(lightning.LightningModule):
    def training_step(self, batch, index):
        save_if(index == 1)
        return self.net(batch, labels=batch).loss
    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), 0.1)
task = Task()
task.net = torch.compile(model)
holder = lightning.Trainer(max_epochs=1, logger=False, enable_checkpointing=False, accelerator="cpu")
with torch.compiler.set_stance("force_eager"):
    holder.fit(task, torch.utils.data.DataLoader([IDS[0]] * 4))
""",
    "accelerate": """
import accelerate
holder = accelerate.Accelerator(cpu=True, mixed_precision="bf16")
prepared, optimizer = holder.prepare(model, torch.optim.SGD(model.parameters(), 0.1))
for step in range(4):
    holder.backward(prepared(IDS, labels=IDS).loss)
    optimizer.step()
    save_if(step == 1)
""",
}


@pytest.mark.extended
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("kind", TRAINERS)
def test_the_model_inside_a_trainer(project, kind):
    source = f"{TINY_GPT}model = make_base()\n{TRAINERS[kind]}torch.save(model.state_dict(), 'expected.pt')"
    project.train(source, uses_torch=True)
    listed = [line.split()[:2] for line in project.export().out.splitlines()]
    assert ["holder", "model"] in listed and ["model", "model"] in listed
    project.export("holder", "folder")
    project.export("holder", "model.safetensors")
    first = project.json("runs", "show", "train.py")["savepoints"][0]
    project.export("holder", "earlier", "--from", first["version"])
    assert (project.work / "folder/tokenizer.json").exists() == (kind == "trainer")
    files = "expected.pt", "model.safetensors", "folder/model.safetensors"
    assert len({(project.work / name).stat().st_mode for name in files}) == 1  # as readable as any new file
    project.check_without_reitos("""
import safetensors.torch, torch, transformers
single = safetensors.torch.load_file("model.safetensors")
single = {name.removeprefix("net."): each for name, each in single.items()}
for found in single, transformers.AutoModelForCausalLM.from_pretrained("folder").state_dict():
    torch.testing.assert_close(found, torch.load("expected.pt"), rtol=0, atol=0)
""")


@pytest.mark.extended
@pytest.mark.timeout(1800)
def test_tensors_of_a_gpu_are_exported_without_one(project, tmp_path):
    without_gpu = {**project.env, "REITOS_PYTHON": str(ML_PYTHON)}
    project.env = {**CudaDouble(tmp_path).environ(), **project.env}
    project.train("""
import torch
def main():
    weights = {"w": torch.arange(4.0).cuda(), "pinned": torch.ones(2).pin_memory()}
    generator, stream = torch.Generator("cuda"), torch.cuda.Stream()
    for step in range(4):
        save_if(step == 1)
        kill_if(step == 2)
    return weights, generator, stream
main()
""", rc=KILLED, uses_torch=True)
    project.env = without_gpu
    project.export("weights", "weights.pt")
    project.check_without_reitos("import torch\nassert torch.load('weights.pt')['w'].tolist() == [0, 1, 2, 3]")
