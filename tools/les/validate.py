"""Run the cases and compare them with reference values: validate.py [NAME...]

tools/les/README.md gives the source of each reference.
"""

import argparse
import re
import sys
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from reitos_les import Simulation

GRAVITY, R_DRY = 9.81, 8.3144598 / 28.97e-3
BOMEX_FILE = Path(__file__).with_name("cases") / "bomex-3d.case"
# Kinetic energy of the direct simulation, by convective time.
TAYLOR_GREEN_ENERGY = {2: 0.123917, 4: 0.121508, 6: 0.113581, 8: 0.098290, 10: 0.074479}


class Comparison(NamedTuple):
    quantity: str
    value: float
    reference: float | None = None  # None: reported only
    tolerance: float = 0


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
    for time, energy in TAYLOR_GREEN_ENERGY.items():
        run.run(time / 100)
        # The filter dissipates the scales that the direct simulation resolves after the transition.
        yield Comparison(
            f"kinetic energy at t* = {time}",
            run.diagnostics()["kinetic_energy"] / 100**2,
            energy,
            energy * (0.05 if time <= 4 else 0.25),
        )
    yield from compare_diagnostics(run)


def taylor_green_errors(label: str, **options: Any) -> Iterator[Comparison]:
    run = Simulation("taylor-green", **options)
    for time, energy in TAYLOR_GREEN_ENERGY.items():
        run.run(time / 100)
        error = run.diagnostics()["kinetic_energy"] / 100**2 / energy - 1
        yield Comparison(f"{label}: error at t* = {time}, %", 100 * error)


def taylor_green_grids() -> Iterator[Comparison]:
    for elements in 8, 12, 16:
        yield from taylor_green_errors(f"{4 * elements} points", elements=[elements] * 3)


def taylor_green_steps() -> Iterator[Comparison]:
    dt = Simulation("taylor-green").dt
    yield Comparison("default step, s", dt)
    yield from taylor_green_errors("half step", dt=dt / 2)
    yield from taylor_green_errors("half step, filter-time", dt=dt / 2, filter_time=dt)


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
    flux = (run.field("density") * (run.field("u") - wind) * w) @ run.weights()[0]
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
    mean, column = run.weights()[0] / x[-1], run.weights()[1]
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


def bomex_shear() -> Iterator[Comparison]:
    """The peak variance of w below the clouds in two dimensions, from 30 minutes to 2 hours."""
    narrow = BOMEX_FILE.read_text()
    wide = narrow.replace("2400 x 2400", "6400")
    frictionless = wide.replace("friction-velocity = 0.28", "")
    calm = re.sub(r"height +u .*?\n\n", "", frictionless, flags=re.DOTALL)
    variants: dict[str, tuple[str, dict[str, Any]]] = {
        "as built in": (wide, {"elements": (12, 8), "filter_time": 0}),
        "weak filter": (wide, {"elements": (12, 8)}),
        "no friction": (frictionless, {"elements": (12, 8), "filter_time": 0}),
        "no friction, weak filter": (frictionless, {"elements": (12, 8)}),
        "no friction, no wind": (calm, {"elements": (12, 8), "filter_time": 0}),
        "slice of the 3-D case": (narrow, {"elements": (5, 12)}),
    }
    for label, (text, options) in variants.items():
        with tempfile.NamedTemporaryFile("w", suffix=".case") as file:
            file.write(text)
            file.flush()
            run = Simulation(file.name, **options)
        samples = []
        for time in range(1800, 7201, 120):
            run.run(time)
            samples.append(run.profiles()["w_variance"])
        yield Comparison(f"{label}, m2/s2", np.mean(samples, axis=0)[run.coordinates()[1] < 520].max())


def bomex_3d(hours: float = 6) -> Iterator[Comparison]:
    """Statistics are means over the second half of the run."""
    run = Simulation(BOMEX_FILE)
    z, (dx, dy, _), initial = run.coordinates()[2], run.weights(), run.profiles()
    samples = []
    for time in range(round(1800 * hours), round(3600 * hours) + 1, 120):
        run.run(time)
        cover = np.average((run.field("condensate") > 0).any(axis=0), weights=np.outer(dy, dx))
        samples.append({**run.profiles(), "cover": cover, "path": run.diagnostics()["condensate_path"]})
    mean = {name: np.mean([sample[name] for sample in samples], axis=0) for name in samples[0]}
    water_flux = 1e5 * (mean["total_water_flux"] + mean["total_water_subgrid_flux"])
    stress, buoyancy_flux = mean["u_flux"] + mean["u_subgrid_flux"], 1e3 * mean["theta_v_flux"]
    # The last two columns are the range of the models in Siebesma et al. (2003).
    for quantity, value, low, high in [
        ("cloud cover, %", 100 * mean["cover"], 8, 18),
        ("liquid water path, g/m2", 1e3 * mean["path"], 4, 12),
        ("largest mean condensate, mg/kg", 1e6 * mean["mean_condensate"].max(), 6, 9),
        ("peak variance of w below cloud, m2/s2", mean["w_variance"][z < 520].max(), 0.08, 0.37),
        ("variance of w at 1 km, m2/s2", np.interp(1000, z, mean["w_variance"]), 0.08, 0.14),
        ("water flux at 250 m, 1e-5 m/s", np.interp(250, z, water_flux), 4.6, 5.3),
        ("least buoyancy flux below 1 km, 1e-3 K m/s", buoyancy_flux[z < 1000].min(), -3.3, -1),
        ("buoyancy flux at 1 km, 1e-3 K m/s", np.interp(1000, z, buoyancy_flux), 6.5, 16),
        ("flux of u at 500 m, m2/s2", np.interp(500, z, stress), 0.02, 0.035),
        ("u at 250 m, m/s", np.interp(250, z, mean["mean_u"]), -7.5, -7.1),
        ("v at 250 m, m/s", np.interp(250, z, mean["mean_v"]), -1, -0.6),
    ]:
        yield Comparison(quantity, value, (low + high) / 2, (high - low) / 2)
    for name, unit, scale, bound in ("theta_l", "K", 1, 1.0), ("total_water", "g/kg", 1e3, 1.5):
        change = abs(samples[-1][f"mean_{name}"] - initial[f"mean_{name}"]).max()
        yield Comparison(f"largest change of {name}, {unit}", scale * change, 0, bound)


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
LONG_VALIDATIONS: dict[str, Callable[[], Iterator[Comparison]]] = {
    "taylor-green-grids": taylor_green_grids,
    "taylor-green-steps": taylor_green_steps,
    "bomex-shear": bomex_shear,
    "bomex-3d": bomex_3d,
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    choices = VALIDATIONS | LONG_VALIDATIONS
    listing = f"{', '.join(VALIDATIONS)} (default: all of these), or the longer {', '.join(LONG_VALIDATIONS)}"
    parser.add_argument("names", nargs="*", metavar="NAME", help=listing)
    names = parser.parse_args().names or list(VALIDATIONS)
    if unknown := set(names) - set(choices):
        parser.error(f"unknown name {min(unknown)}; choose from {', '.join(choices)}")
    failed = False
    for name in names:
        print(name, flush=True)
        for quantity, value, reference, tolerance in choices[name]():
            verdict = ""
            if reference is not None:
                passed = abs(value - reference) <= tolerance
                failed |= not passed
                verdict = f"{'PASS' if passed else 'FAIL'} ({reference:g} +/- {tolerance:.3g})"
            print(f"  {quantity:48}{value:12.5g}  {verdict}", flush=True)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
