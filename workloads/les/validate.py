"""Run the cases and compare them with reference values: validate.py [NAME...]

docs/les-validation.md gives the source of each reference.
"""

import argparse
import sys
from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray
from reitos_les import Simulation

GRAVITY, R_DRY = 9.81, 8.3144598 / 28.97e-3


class Comparison(NamedTuple):
    quantity: str
    value: float
    reference: float | None = None  # None: reported only
    tolerance: float = 0


def quadrature_weights(lines: NDArray[np.float64]) -> NDArray[np.float64]:
    """Gauss-Lobatto weights of the grid lines along one axis, in meters."""
    weights = np.resize([1 / 5, 49 / 90, 32 / 45, 49 / 90], len(lines))
    weights[[0, -1]] /= 2
    return weights * lines[4] / 2


def compare_diagnostics(run: Simulation, **references: tuple[float, float]) -> Iterator[Comparison]:
    """Each keyword gives a reference and a tolerance. Conservation is always checked."""
    values = run.diagnostics()
    for name, reference in {**references, "mass_drift": (0, 1e-12), "energy_drift": (0, 1e-12)}.items():
        yield Comparison(name, values[name], *reference)


def rising_bubble() -> Iterator[Comparison]:
    run = Simulation("rising-bubble")
    run.run()
    yield from compare_diagnostics(
        run,
        theta_anomaly_max=(1.63, 0.1),
        theta_anomaly_min=(-0.14, 0.1),
        w_max=(12.7, 0.5),
        w_min=(-10.4, 0.5),
        u_max=(10.0, 0.5),
    )


def density_current(init: str, front: float, coldest: float, fastest: float) -> Iterator[Comparison]:
    run = Simulation("density-current", init=init)
    run.run()
    x, ground = run.coordinates()[0], run.field("theta_anomaly")[0]
    last = np.flatnonzero(ground <= -1)[-1]
    yield Comparison("front, m", np.interp(-1, ground[last : last + 2], x[last : last + 2]), front, 150)
    yield from compare_diagnostics(run, theta_anomaly_min=(coldest, 0.5), u_max=(fastest, 1))


def taylor_green() -> Iterator[Comparison]:
    run = Simulation("taylor-green")
    for time, energy in {2: 0.123917, 4: 0.121508, 6: 0.113581, 8: 0.098290, 10: 0.074479}.items():
        run.run(time / 100)
        # The filter dissipates the scales that the direct simulation resolves after the transition.
        yield Comparison(
            f"kinetic energy at t* = {time}",
            run.diagnostics()["kinetic_energy"] / 100**2,
            energy,
            energy * (0.05 if time <= 4 else 0.25),
        )
    yield from compare_diagnostics(run)


def mountain_wave() -> Iterator[Comparison]:
    run = Simulation("mountain-wave")
    run.run()
    wind, half_width, temperature = 20, 10e3, 250
    frequency = GRAVITY / np.sqrt(3.5 * R_DRY * temperature)
    scale_height = R_DRY * temperature / GRAVITY
    wavenumber = np.sqrt((frequency / wind) ** 2 - 0.25 / scale_height**2)
    x, z = run.coordinates()
    offset, height, w = x - 120e3, run.field("height"), run.field("w")
    # Steady linear theory: a sum of upward-radiating modes over the spectrum a exp(-k a) of the 1 m ridge.
    k, dk = np.linspace(0, wavenumber, 400, endpoint=False, retstep=True)
    vertical = np.exp(np.outer(z, 1j * np.sqrt(wavenumber**2 - k**2) + 0.5 / scale_height))
    amplitude = 1j * k * wind * half_width * np.exp(-k * half_width) * dk
    linear = np.real((vertical * amplitude) @ np.exp(1j * np.outer(k, offset)))
    inner = (height < 12e3) & (abs(offset) < 40e3)
    yield Comparison(
        "relative RMS error of w", np.linalg.norm((w - linear)[inner]) / np.linalg.norm(linear[inner]), 0, 0.15
    )
    flux = (run.field("density") * (run.field("u") - wind) * w) @ quadrature_weights(x)
    drag = -np.pi / 4 * 1e5 / (R_DRY * temperature) * wind * frequency
    for kilometers in (1, 5, 10):
        # A mode rises at wind * k / wavenumber, so the longest ones have not yet reached this height.
        cutoff = 2 * half_width * wavenumber * 1e3 * kilometers / (wind * run.time)
        yield Comparison(
            f"momentum flux at {kilometers} km / drag",
            np.interp(1e3 * kilometers, z, flux) / drag,
            (1 + cutoff) * np.exp(-cutoff),
            0.05,
        )
    yield Comparison("mass_drift", run.diagnostics()["mass_drift"], 0, 1e-12)


def bomex(hours: int) -> Iterator[Comparison]:
    """Statistics are means over the second half of the run."""
    run = Simulation("bomex")
    x, z = run.coordinates()
    mean, column = quadrature_weights(x) / x[-1], quadrature_weights(z)
    initial_water, initial_path = run.field("total_water") @ mean, run.diagnostics()["water_path"]
    subsidence = np.interp(z, [0, 1500, 2100], [0, -0.0065, 0])
    drying = np.interp(z, [300, 500], [1.2e-8, 0]) + subsidence * np.gradient(initial_water, z)
    evaporation = 147.2 / 2.4375e6
    loss = (run.field("density") @ mean * drying) @ column
    samples = []
    for time in range(1800 * hours, 3600 * hours + 1, 60):
        run.run(time)
        cloudy = run.field("condensate") > 1e-5
        samples.append(
            (
                cloudy.any(axis=0) @ mean,
                run.diagnostics()["condensate_path"],
                cloudy @ mean,
                run.field("w") ** 2 @ mean,
            )
        )
    cover, path, fraction, variance = (np.mean(series, axis=0) for series in zip(*samples, strict=True))
    gain = (run.diagnostics()["water_path"] - initial_path) / run.time
    yield Comparison("water budget / evaporation", (gain + loss) / evaporation, 1, 0.1)
    # The forcing is designed to keep the initial sounding steady.
    yield Comparison(
        "largest change of total water, g/kg",
        1e3 * abs(run.field("total_water") @ mean - initial_water).max(),
        0,
        1.5,
    )
    yield Comparison("height of most cloud, m", z[fraction.argmax()], 700, 200)
    yield Comparison("cloud cover", cover)
    yield Comparison("liquid water path, g/m2", 1e3 * path)
    yield Comparison("peak variance of w below cloud, m2/s2", variance[z < 520].max())


VALIDATIONS: dict[str, Callable[[], Iterator[Comparison]]] = {
    "rising-bubble": rising_bubble,
    "density-current": partial(density_current, "theta", 14756, -9.31, 33.3),
    "density-current-exner": partial(density_current, "exner", 14718, -9.57, 33.5),
    "density-current-temperature": partial(density_current, "temperature", 15470, -9.82, 36.0),
    "taylor-green": taylor_green,
    "mountain-wave": mountain_wave,
    "bomex": partial(bomex, 6),
    "bomex-2h": partial(bomex, 2),
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"{', '.join(VALIDATIONS)} (default: all)")
    names = parser.parse_args().names or list(VALIDATIONS)
    if unknown := set(names) - set(VALIDATIONS):
        parser.error(f"unknown name {min(unknown)}; choose from {', '.join(VALIDATIONS)}")
    failed = False
    for name in names:
        print(name, flush=True)
        for quantity, value, reference, tolerance in VALIDATIONS[name]():
            verdict = ""
            if reference is not None:
                passed = abs(value - reference) <= tolerance
                failed |= not passed
                verdict = f"{'PASS' if passed else 'FAIL'} ({reference:g} +/- {tolerance:.3g})"
            print(f"  {quantity:40}{value:12.5g}  {verdict}", flush=True)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
