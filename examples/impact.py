"""A pipeline of three processes, for trying impact analysis (docs/tools/impact.md).

    reitos trace --out run1 -- python3 examples/impact.py
    reitos impact normalize --trace run1
"""

import multiprocessing
from multiprocessing.connection import Connection


def normalize(values: list[float]) -> list[float]:
    return [value / max(values) for value in values]


def forward(source: Connection, target: Connection) -> None:
    for _ in range(2):
        target.send(source.recv())


def check_settings(settings: dict[str, float]) -> float:
    return settings["threshold"]


def count_above(values: list[float], threshold: float) -> int:
    return sum(value > threshold for value in values)


def score(source: Connection) -> None:
    threshold = check_settings(source.recv())  # sent before normalize() ran, so not affected by it
    print(count_above(source.recv(), threshold), "values are above the threshold")


def main() -> None:
    relay_in, to_relay = multiprocessing.Pipe(duplex=False)
    scorer_in, to_scorer = multiprocessing.Pipe(duplex=False)
    processes = [multiprocessing.Process(target=forward, args=(relay_in, to_scorer)),
                 multiprocessing.Process(target=score, args=(scorer_in,))]
    for process in processes:
        process.start()
    to_relay.send({"threshold": 0.5})
    to_relay.send(normalize([3, 9, 4, 7]))
    for process in processes:
        process.join()


if __name__ == "__main__":
    main()
