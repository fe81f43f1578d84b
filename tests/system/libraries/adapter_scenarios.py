"""Prints the pytest IDs of the scenarios that exercise some adapters, or the environments that they need.

    adapter_scenarios.py [--overlays] ADAPTER...
"""

import re
import sys
from pathlib import Path

TESTS = Path(__file__).resolve().parents[2]


def names_library(scenario, module):
    code = "\n".join([scenario.library, *scenario.before, scenario.training, *scenario.after])
    return re.search(rf"\b{re.escape(module)}\b", code) is not None


def scenarios_of(adapter, scenarios):
    """An adapter has the name of its library. One that no scenario names, such as a helper or the adapter of
    a library's dependency, may serve any of them."""
    return [scenario for scenario in scenarios if names_library(scenario, adapter)] or scenarios


def main(arguments):
    sys.path += [str(TESTS / "lib"), str(TESTS / "system/differential")]
    from scenarios import SCENARIOS

    adapters = [word for word in arguments if word != "--overlays"]
    chosen = [scenario for adapter in adapters for scenario in scenarios_of(adapter, SCENARIOS)]
    if "--overlays" in arguments:
        lines = {scenario.overlay for scenario in chosen if scenario.overlay}
    else:
        lines = {f"tests/system/libraries/test_scenarios.py::test_equals_plain_python[{scenario.name}]"
                 for scenario in chosen}
    print(*sorted(lines), sep="\n")


if __name__ == "__main__":
    main(sys.argv[1:])
