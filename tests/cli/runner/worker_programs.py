"""Programs whose worker processes have state, for test_rebuilt_workers.py.

Each prints its steps, is saved after step 2 and killed in step 5, and ends with a line that depends on all
state.
"""

from long_cells import CUES

HEAD = f"""import multiprocessing as mp, os, random, sys, time
{CUES}

def finish(step, value):
    print("step", step, value, flush=True)
    save_if(step == 2); kill_if(step == 5)

def start(target, *args, method="fork"):
    process = mp.get_context(method).Process(target=target, args=args, daemon=True)
    process.start()
    return process

def connect(target, *args, method="fork"):
    pipe, other = mp.Pipe()
    start(target, other, *args, method=method)
    other.close()
    return pipe
"""
HELPER = """calls = 0

class Counted:
    made = 0

def count(seen=[]):
    global calls
    calls += 1
    Counted.made += 2
    seen.append(0)
    return calls, Counted.made, len(seen)
"""
# State in a variable, an object, a closure, a loop, an operand, globals, a class and the global generator.
EVERY_PLACE = """
resets = 0

class Walk:
    steps = 0

    def __init__(self, seed):
        self.random, self.place = random.Random(seed), 0.0

    def step(self, action):
        global resets
        import helper
        resets += 1
        Walk.steps += 1
        self.place += action + self.random.gauss(0, 1) + random.random()
        return self.place, resets, Walk.steps, helper.count()

def serve(pipe, seed):
    random.seed(seed)
    env, total, replies = Walk(seed), 0, 0
    def reply(value):
        nonlocal replies
        replies += 1
        pipe.send((value, replies))
    for number in range(1000):
        total += pipe.recv()
        reply((env.step(total), number))

def main():
    pipes = [connect(serve, seed, method=method) for seed, method in enumerate(METHODS)]
    for step in range(8):
        for pipe in pipes:
            pipe.send(step)
        finish(step, [pipe.recv() for pipe in pipes])
"""
COUNTER = """
def serve(pipe):
    total = 0
    while True:
        request = pipe.recv()
        total += request
        pipe.send(total)
"""
STEPS = """
    for step in range(8):
        pipe.send(step)
        finish(step, pipe.recv())
"""
PROGRAMS = {
    "every place": 'METHODS = "fork", "spawn"' + EVERY_PLACE,
    "fork server": 'METHODS = "forkserver", "forkserver"' + EVERY_PLACE,
    "unread replies": """
def serve(requests, send):
    total = 0
    for request in iter(requests.get, None):
        time.sleep(0.05)  # it is still busy at the boundary
        total += request
        send(total)

def main():
    queue, (pipe, other), (reader, writer) = mp.Queue(), mp.Pipe(), mp.Pipe(False)
    requests = mp.Queue(), mp.SimpleQueue(), mp.Queue()
    for each, send in zip(requests, (queue.put, other.send, writer.send)):
        start(serve, each, send)
        each.put(100), each.put(200)
    other.close(), writer.close()
    for step in range(8):
        replies = queue.get(), pipe.recv(), reader.recv()
        for each in requests:
            each.put(step)
        finish(step, replies)
""",
    "subclass that polls": """
class Counter(mp.Process):
    def __init__(self, pipe):
        super().__init__(daemon=True)
        self.pipe, self.total, self._calls = pipe, 0, 0

    def requests(self):
        while True:
            if self.pipe.poll(0.01):
                yield self.pipe.recv()

    def run(self):
        for request in self.requests():
            self.total += request
            self._calls += 1
            self.pipe.send((self.total, self._calls))

def main():
    pipe, other = mp.Pipe()
    Counter(other).start()
""" + STEPS,
    "log": """
def serve(pipe, name, mode):
    with open(name, mode) as log:
        print("header", file=log)
        while (request := pipe.recv()) is not None:
            print(request, file=log, flush=request % 2)
            pipe.send(request)

def main():
    pipes = [mp.Pipe() for _ in range(2)]
    processes = [start(serve, pipes[0][1], "w.log", "w"),
                 start(serve, pipes[1][1], "a.log", "a", method="spawn")]
    for step in range(8):
        finish(step, [pipe.send(step) or pipe.recv() for pipe, _ in pipes])
    for (pipe, _), process in zip(pipes, processes):
        pipe.send(None), process.join()
    print(open("w.log").read().split(), open("a.log").read().split())
    os.remove("w.log"), os.remove("a.log")
""",
    "helpers": COUNTER + """
import concurrent.futures, logging.handlers

def square(tasks, results):
    while True:
        results.put(tasks.get() ** 2)

def monitor():
    while True:
        time.sleep(0.01)

def listen(records, stop):
    logging.handlers.QueueListener(records, logging.NullHandler()).start()
    stop.wait()

def main():
    tasks, results, records = mp.Queue(), mp.Queue(), mp.Queue()
    for _ in range(3):
        start(square, tasks, results)
    start(monitor), start(listen, records, mp.Event()), start(print, "").join()
    pool, executor, manager = mp.Pool(1), concurrent.futures.ProcessPoolExecutor(1), mp.Manager()
    pipe = connect(serve)
    for step in range(8):
        records.put(logging.makeLogRecord({}))
        tasks.put(step), pipe.send(step)
        pooled = pool.apply(abs, [-step]), executor.submit(abs, step).result()
        finish(step, (results.get(), pipe.recv(), pooled))
""",
}

# The boundary after step 2 is refused, with these words.
REFUSED = {
    "busy": ("worker 1 of `produce` is not waiting for a message", """
def produce(queue):
    for number in range(1000):
        queue.put(number)

def main():
    queue = mp.Queue(2)
    start(produce, queue)
    for step in range(8):
        finish(step, queue.get())
"""),
    "shared memory": ("worker 1 of `count` is not waiting for a message", """
def count(value, asked, answered):
    while asked.acquire():
        value.value += 1
        answered.release()

def main():
    value, asked, answered = mp.Value("i"), mp.Semaphore(0), mp.Semaphore(0)
    process = start(count, value, asked, answered)
    for step in range(8):
        asked.release(), answered.acquire()
        finish(step, (value.value, process.is_alive()))
"""),
    "unread request": ("has not been read", COUNTER + """
def main():
    pipe, (later, other) = connect(serve), mp.Pipe()
    for step in range(8):
        later.send(step), pipe.send(step)
        finish(step, pipe.recv())
"""),
    "killed": ("worker 2 of `serve` has ended unexpectedly", COUNTER + """
def main():
    pipe, (spare, other) = connect(serve), mp.Pipe()
    pid = start(serve, other).pid
    spare.send(1), spare.recv()
    os.kill(pid, 9)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
""" + STEPS),
    "counting iterator": ("the wait of `serve()` on line", """
def serve(pipe):
    for number, request in enumerate(iter(pipe.recv, None)):
        pipe.send(number)

def main():
    pipe = connect(serve)
""" + STEPS),
}

LOADER = """
import numpy as np, torch
NOISE = np.random.default_rng(5)

class Jitter:
    def __init__(self):
        self.generator = None  # PyTorch cannot send one to a spawned worker

    def __call__(self, value):
        self.generator = self.generator or torch.Generator().manual_seed(1)
        return value + torch.rand(1, generator=self.generator).item()

class Data(torch.utils.data.Dataset):
    def __init__(self):
        self.rows, self.visits, self.reads = np.zeros((12, 100_000)), np.zeros(12), 0
        self.transforms, self.random = [Jitter()], None

    def __len__(self):
        return 12

    def __getitem__(self, index):
        self.random = self.random or random.Random(torch.utils.data.get_worker_info().seed)
        self.reads += 1
        self.visits[index] += 1
        own = self.transforms[0](self.reads + self.visits[index] + self.rows[index, 0])
        return own + self.random.random() + NOISE.random() + random.random()

def main():
    torch.manual_seed(0)
    loader = torch.utils.data.DataLoader(Data(), 4, True, num_workers=2, persistent_workers=True,
                                         multiprocessing_context=METHOD)
    step = -5
    for epoch in range(5):
        for batch in loader:
            finish(step, batch.tolist())
            step += 1
"""
# Its workers open a file on first use, so the new ones must not get the flag or the descriptor.
LOADER_WITH_FILE = """
import torch

class Data(torch.utils.data.Dataset):
    def __init__(self):
        self.is_open, self.random = False, random.Random(1)

    def __len__(self):
        return 3

    def __getitem__(self, index):
        if not self.is_open:
            self.is_open, self._fd = True, os.open("helper.py", os.O_RDONLY)
        return os.pread(self._fd, 1, index)[0] + self.random.random()

def main():
    loader, step = torch.utils.data.DataLoader(Data(), num_workers=1, persistent_workers=True), -5
    for epoch in range(5):
        for batch in loader:
            finish(step, batch.tolist())
            step += 1
"""
VECTOR_ENVIRONMENTS = {
    "Gymnasium": """
import gymnasium as gym

def main():
    envs = gym.vector.AsyncVectorEnv([lambda: gym.wrappers.NormalizeReward(gym.make("CartPole-v1"))] * 2)
    envs.reset(seed=1), envs.action_space.seed(1)
    for step in range(8):
        results = [envs.step(envs.action_space.sample()) for _ in range(15)]
        finish(step, (results[-1][0].tolist(), sum(result[1].sum() for result in results)))
    envs.close()
""",
    "Stable-Baselines3": """
from stable_baselines3 import PPO
from stable_baselines3.common.callbacks import BaseCallback
from stable_baselines3.common.env_util import make_vec_env
from stable_baselines3.common.vec_env import SubprocVecEnv

class Steps(BaseCallback):
    def _on_step(self):
        if self.n_calls % 24 == 0:
            finish(self.n_calls // 24 - 1, self.locals["new_obs"].tolist())
        return True

def main():
    envs = make_vec_env("CartPole-v1", 2, seed=1, vec_env_cls=SubprocVecEnv)
    model = PPO("MlpPolicy", envs, n_steps=32, batch_size=32, n_epochs=1, seed=1, device="cpu")
    model.learn(2 * 24 * 8, Steps())
    print(sum(weights.sum().item() for weights in model.policy.parameters()))
    envs.close()
""",
}


def source_of(program):
    return f"{HEAD}\n{program}\nif __name__ == '__main__':\n    main()\n"
