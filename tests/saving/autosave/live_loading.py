"""Sets objects up, changes and saves them, sets them up again, and loads the saved ones into those.

test_live_loading.py runs this file in an interpreter that has PyTorch. It prints a line for each case.
"""

import collections
import copy
import functools
import gc
import multiprocessing
import os
import random
import socket
import sys
import threading
import traceback

import numpy as np
import torch
from reitos import _state
from reitos.autosave.walk import graph, loading
from reitos.autosave.walk.pairs import Mismatch
from reitos.state.objects import placeholders


def save(variables):
    fd = os.memfd_create("image")
    with placeholders.keeping_gaps():
        report = _state.encode(variables, fd, {"globals": globals(), "lost": {}})
    assert all(how == "exact" for name, (how, _) in report.items() if name in variables), report
    return fd


def load(image, live):
    return loading.load_into(graph.read(image, (), globals()), live, globals())


def rebuild(set_up, change):
    """Returns the variables as they were saved, as the second set-up has made them, and as they are loaded."""
    saved = set_up()
    change(saved)
    image = save(saved)
    fresh = set_up()
    return saved, fresh, load(image, dict(fresh))


def train(variables, steps=3):
    model, optimizer = variables["model"], variables["optimizer"]
    for _ in range(steps):
        optimizer.zero_grad()
        model(torch.randn(4, 5, 3, generator=variables["source"]))[0].square().mean().backward()
        optimizer.step()
        variables["schedule"].step()


def case_shared_value_keeps_its_semaphore():
    def change(variables):
        variables["value"].value = 7

    _, fresh, loaded = rebuild(lambda: {"value": multiprocessing.get_context("spawn").Value("i")}, change)
    assert loaded["value"] is fresh["value"] and loaded["value"].value == 7


def case_training_goes_on_in_the_same_memory():
    def set_up():  # unseeded
        model = torch.nn.GRU(3, 3, 2)
        optimizer = torch.optim.AdamW(model.parameters())
        return {"model": model, "optimizer": optimizer, "source": torch.Generator(),
                "schedule": torch.optim.lr_scheduler.StepLR(optimizer, 2)}

    saved, fresh = set_up(), set_up()
    train(saved)
    places = [(id(each), each.data_ptr()) for each in fresh["model"].parameters()]
    loaded = load(save(saved), dict(fresh))
    assert all(loaded[name] is fresh[name] for name in fresh)
    assert [(id(each), each.data_ptr()) for each in fresh["model"].parameters()] == places
    train(saved), train(fresh)
    assert all(map(torch.equal, saved["model"].parameters(), fresh["model"].parameters()))


def case_every_weight_of_an_image_is_known():
    weights = {"frozen": torch.nn.Parameter(torch.ones(2), requires_grad=False),
               "plain": torch.ones(2, requires_grad=True)}
    saved = graph.read(save({**weights, "data": torch.ones(2), "result": weights["plain"] * 2}), (), globals())
    assert set(map(id, saved.parameters)) == {id(saved.variables[name]) for name in weights}


def case_views_stay_views():
    def set_up():
        flat, table = torch.rand(6), np.random.rand(2, 3)
        return {"part": flat[2:4], "flat": flat, "array": flat.numpy(), "table": table, "row": table[1],
                "tensor": torch.from_numpy(table)}

    def change(variables):
        variables.update(later=variables["flat"][4:], column=variables["table"][:, 2])

    saved, fresh, loaded = rebuild(set_up, change)
    assert all(loaded[name] is fresh[name] for name in fresh)
    for variables in saved, loaded:
        variables["flat"] += 1
        variables["table"] *= 2
    assert all(np.array_equal(saved[name], loaded[name]) for name in saved)


def case_variables_that_were_one_object_come_apart():
    def set_up():
        model = torch.nn.Linear(2, 2)
        return {"model": model, "best": model, "state": (zeros := np.zeros(2)), "previous": zeros}

    def change(variables):
        variables.update(best=copy.deepcopy(variables["model"]), state=np.ones(2))
        variables["model"].weight.data += 1

    saved, _, loaded = rebuild(set_up, change)
    assert all(torch.equal(saved[name].weight, loaded[name].weight) for name in ("model", "best"))
    assert (loaded["state"].sum(), loaded["previous"].sum()) == (2, 0)


def case_parameter_follows_its_new_memory():
    def change(variables):
        variables["flat"] = torch.arange(4.0)
        variables["weight"].data = variables["flat"][1:3]

    _, fresh, loaded = rebuild(lambda: {"weight": torch.nn.Parameter(torch.zeros(2))}, change)
    loaded["flat"] += 1
    assert loaded["weight"] is fresh["weight"] and loaded["weight"].tolist() == [2, 3]


def case_other_shape_changes_nothing():
    live = {"count": [0], "model": torch.nn.Sequential(torch.nn.Linear(2, 4))}
    try:
        load(save({"count": [7], "model": torch.nn.Sequential(torch.nn.Linear(2, 3))}), live)
    except Mismatch as error:
        assert "['weight'] has the shape [4, 2] after the set-up, and [3, 2]" in str(error), error
    else:
        raise AssertionError("it was loaded")
    assert live["count"] == [0]


def case_random_generators_keep_their_identity():
    def set_up():
        return {"python": random.Random(), "legacy": np.random.RandomState(), "new": np.random.default_rng()}

    saved, fresh, _ = rebuild(set_up, lambda variables: variables["legacy"].normal())
    assert all(saved[name].random() == fresh[name].random() for name in saved)
    assert saved["legacy"].normal() == fresh["legacy"].normal()


def case_collections_and_closures_are_written():
    def set_up():
        count = 0

        def bump(seen=[]):  # noqa: B006
            nonlocal count
            count += 1
            seen.append(count)
            return seen

        return {"window": collections.deque([9], 3), "tally": collections.Counter(z=1), "set": {0},
                "groups": collections.defaultdict(list), "order": collections.OrderedDict(a=1, b=2),
                "bump": bump, "call": functools.partial(bump)}

    def change(variables):
        variables["window"].extend(range(5))
        variables["tally"].update("abb")
        del variables["tally"]["z"]
        variables["set"] ^= {0, 1}
        variables["groups"][np.int64(3)].append(variables["window"])
        variables["order"].move_to_end("a")
        variables["bump"]()

    saved, fresh, loaded = rebuild(set_up, change)
    assert all(saved[name] == fresh[name] for name in ("window", "tally", "set", "groups", "order"))
    assert fresh["groups"][3][0] is fresh["window"]
    assert (fresh["bump"](), loaded["call"]()) == ([1, 2, 3], [1, 2, 3])


def case_sets_keep_their_order():
    def change(variables):
        variables["seen"].update(range(0, 9000, 37))
        variables["seen"].difference_update(range(5000))

    saved, _, loaded = rebuild(lambda: {"words": set("abcdefghijklmnop"), "seen": set()}, change)
    assert all(list(saved[name]) == list(loaded[name]) for name in saved)


class Client:
    freed = 0

    def __init__(self):
        self.socket, self.ready, self.sent = socket.socket(), threading.Condition(), 0

    def __del__(self):
        Client.freed += 1


def case_gap_keeps_the_fresh_object():
    saved, fresh = {"client": Client()}, Client()
    saved["client"].sent, saved["log"] = 5, [(saved["client"].socket, 1)]
    kept = fresh.socket, fresh.ready, fresh.ready._lock
    image, Client.freed = save(saved), 0
    loaded = load(image, {"client": fresh})
    gc.collect()
    assert (fresh.socket, fresh.ready, fresh.ready._lock, fresh.sent) == (*kept, 5)
    assert loaded["log"] == [(fresh.socket, 1)] and Client.freed == 0


def case_gap_of_the_loop_is_refused():
    try:
        load(save({"later": [Client()]}), {"later": []})
    except Mismatch as error:
        assert "has not made what later[0] needs" in str(error), error
    else:
        raise AssertionError("it was loaded")


def case_long_chain_is_loaded():
    def change(variables):
        for number in range(3000):
            variables["chain"] = [number, variables["chain"]]

    assert rebuild(lambda: {"chain": []}, change)[2]["chain"][1][0] == 2998


if __name__ == "__main__":
    for name, case in [each for each in globals().items() if each[0].startswith("case_")]:
        try:
            case()
            print(name, "ok")
        except Exception:
            print(name, "failed")
            traceback.print_exc(file=sys.stdout)
