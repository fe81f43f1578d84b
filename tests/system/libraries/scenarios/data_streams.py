from scenario import Scenario

FILES = """import datasets
datasets.disable_progress_bars()
rows, seen = datasets.Dataset.from_dict({"x": range(60)}), []
for i in range(3): rows.shard(3, i).to_parquet(f"{i}.parquet")"""
LOOP = """for epoch in range(3):
    {}
    for i, batch in enumerate(loader):
        seen.append({})
        save_if((epoch, i) == (1, 3)); kill_if((epoch, i) == (1, 6))"""
BUILDERS = """import datasets, gzip, os, PIL.Image
datasets.disable_progress_bars()
with gzip.open("rows.gz", "wt") as file: file.write('{"a":1}\\n{"a":2}\\n')
os.makedirs("images/cat"); PIL.Image.new("L", (2, 3)).save("images/cat/1.png")
def load(**options):
    files = {"json": "rows.gz", "csv": "rows.gz", "text": "rows.gz", "imagefolder": "images/**"}
    return [datasets.load_dataset(kind, data_files=name, split="train", cache_dir=".cache", **options)
            for kind, name in files.items()]"""
NOISY = """import torch
from torchdata.stateful_dataloader import StatefulDataLoader
torch.manual_seed(0)
class Noisy(torch.utils.data.Dataset):
    def __len__(self): return 40
    def __getitem__(self, i): return i + torch.rand(())
seen = []"""


def stream(name, subject, source, loader):
    return Scenario(
        f"datasets-{name}", "datasets", subject, overlay=None, extended=True,
        before=[FILES, f"stream = {source}\n"
                       "stream = stream.shuffle(seed=1, buffer_size=9).map(lambda row: {'y': row['x'] * 2})",
                loader],
        training=LOOP.format("stream.set_epoch(epoch)", "batch"), after=["print(seen, stream.state_dict())"])


def stateful(name, subject, options):
    return Scenario(
        f"torchdata-{name}", "torchdata", f"`StatefulDataLoader` {subject}",
        before=[NOISY, f"loader = StatefulDataLoader(Noisy(), 4, shuffle=True, {options})"],
        training=LOOP.format("seen.append(epoch)", "(batch.tolist(), str(loader.state_dict()))"),
        after=["print(seen)"])


SCENARIOS = [
    Scenario(
        "datasets-builders", "datasets", "JSON, CSV, text and image files", overlay=None, extended=True,
        before=[BUILDERS, "loaded = load()\nstreams = load(streaming=True)"],
        after=["for each in *loaded, *streams, *load(): print([{k: getattr(v, 'size', v) for k, v in "
               "row.items()} for row in each])"]),
    stream("files", "A shuffled stream of Parquet files",
           "datasets.load_dataset('parquet', data_files='*.parquet', split='train', streaming=True)",
           "loader = stream"),
    stream("loader", "A stream from memory in a `DataLoader`", "rows.to_iterable_dataset(3)",
           "import torch\nloader = torch.utils.data.DataLoader(stream, 4)"),
    stateful("single", "without workers", ""),
    stateful("workers", "with workers", "num_workers=2"),
    stateful("persistent", "with persistent workers", "num_workers=2, persistent_workers=True"),
]
